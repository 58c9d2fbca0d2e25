/** Verifies each worker's declared region against its certificate or token. */

import { AgentmaticError } from "../../../src/errors.ts";
import type { Logger } from "../../../src/ports.ts";
import type { RemoteWorker, ToCoordinator, WorkerInfo } from "../../../src/run/worker-protocol-types.ts";
import { verifyRegion } from "../../host/auth/certificate-region.ts";
import { createJwtVerifier, type JwtIssuer, regionClaim } from "../../host/auth/jwt.ts";

/** `true` requires a certificate to attest the region. A JWT issuer also allows its tokens' `region` claim to do so. */
export type Attested = boolean | JwtIssuer;

export interface Attestation {
  /** The worker's address, for error and log messages. */
  readonly address: string;
  /** Returns the regions in the certificate that the worker presented when the RPC method `call` was last called. */
  readonly regionsFor: (call: "Describe" | "Link") => readonly string[];
  /** Verifies a token and returns its region. */
  readonly regionOf?: ((token: string) => Promise<string>) | undefined;
  /** Treats an unattested region as unknown, so that the worker gets no runs with a residency rule. */
  readonly strict: boolean;
  readonly logger: Pick<Logger, "log"> | undefined;
}

/** Creates a verifier for region tokens if an issuer is configured. Throws `InvalidArgument`. */
export function createRegionVerifier(attested: Attested): Attestation["regionOf"] {
  if (typeof attested === "boolean") return undefined;
  const read = createJwtVerifier(attested);
  return async (token) => {
    try {
      return regionClaim(await read(token));
    } catch (cause) {
      if (!AgentmaticError.is(cause, "Unauthenticated")) throw cause;
      // The field distinguishes an invalid region token from a worker that rejects the coordinator's token.
      throw new AgentmaticError(cause.code, cause.message, { cause, details: { field: "regionToken" } });
    }
  };
}

/**
 * Wraps a worker so that calls throw `ResidencyViolation` if its declared region contradicts its certificate or token.
 */
export function withRegionAttestation(remote: RemoteWorker, attestation: Attestation): RemoteWorker {
  const { address, regionsFor, regionOf, strict, logger } = attestation;
  const subject = `the worker at ${address}`;
  let warnedWorkerId = "";
  const verifyWorker = async (info: WorkerInfo, call: "Describe" | "Link"): Promise<WorkerInfo> => {
    const { regionToken, ...worker } = info;
    let region = verifyRegion(subject, worker.region, regionsFor(call));
    if (regionOf && regionToken !== undefined) {
      region = verifyRegion(subject, region ?? worker.region, [await regionOf(regionToken)], "token");
    }
    if (region !== undefined) return { ...worker, region };
    if (!strict) return worker;
    if (warnedWorkerId !== worker.workerId) {
      warnedWorkerId = worker.workerId;
      const text = "Worker's region is not attested by a certificate or token; it gets no runs with a residency rule";
      logger?.log("warn", text, { address, said: worker.region });
    }
    return { ...worker, region: "" };
  };
  return {
    ...remote,
    async describe(signal) {
      const { worker, ...others } = await remote.describe(signal);
      return { ...others, worker: await verifyWorker(worker, "Describe") };
    },
    link: (inbound, signal) => mapWelcomeFrames(remote.link(inbound, signal), (worker) => verifyWorker(worker, "Link")),
  };
}

/** Verifies every welcome frame, because a worker can send a new one at any time. */
function mapWelcomeFrames(
  frames: AsyncIterable<ToCoordinator>,
  transform: (worker: WorkerInfo) => Promise<WorkerInfo>,
) {
  return {
    [Symbol.asyncIterator](): AsyncIterator<ToCoordinator> {
      const inner = frames[Symbol.asyncIterator]();
      const mapFrame = (next: IteratorResult<ToCoordinator>) => {
        if (next.done || next.value.type !== "welcome") return next;
        return transform(next.value.worker).then(
          (worker) => ({ done: false, value: { ...next.value, worker } }) as const,
        );
      };
      return {
        next: () => inner.next().then(mapFrame),
        return: async () => (await inner.return?.()) ?? { done: true, value: undefined },
      };
    },
  };
}
