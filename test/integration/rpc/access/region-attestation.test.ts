/**
 * Certificates and tokens attest a worker's region. A worker that claims a false region gets no run with a residency
 * rule.
 */
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { exportJWK, generateKeyPair, SignJWT } from "jose";
import { afterEach, describe, expect, it } from "vitest";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { createDialer } from "../../../../adapters/cluster/transport/worker-dialer.ts";
import { certificateRegions } from "../../../../adapters/host/auth/certificate-region.ts";
import type { JwtIssuer } from "../../../../adapters/host/auth/jwt.ts";
import type { TlsOptions } from "../../../../adapters/host/auth/tls.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { listen } from "../../../../adapters/host/server/rpc-server.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { silentLogger } from "../../../../src/ports.ts";
import type { ToCoordinator, WorkerEndpoint } from "../../../../src/run/worker-protocol-types.ts";
import { workerRoutes } from "../../../../src/server/rpc/worker/routes.ts";
import { valueToJson } from "../../../../src/storage/checkpoint/codec/to-lossy-json.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { certificate } from "../../../support/network/tls.ts";
import { until } from "../../../support/wait.ts";
import { EchoEndpoint, echoWorker } from "../echo-worker.ts";

const { authority, places: regionCa, eu, us, worker: regionless, forged } = certificate;
const ca = [regionCa, authority].map((file) => readFileSync(file, "utf8")).join("\n");
const cleanups: (() => Promise<unknown> | unknown)[] = [];

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
});

const echo = new StateGraph({ text: Annotation<string>() })
  .addNode("echo", ({ text }) => ({ text }))
  .addEdge(START, "echo")
  .compile({ name: "echo" });

/** Serves the endpoint with any certificate, skipping the worker's own startup check. */
async function serveEndpoint(endpoint: WorkerEndpoint, tls: TlsOptions): Promise<string> {
  const routes = workerRoutes(endpoint, { toJson: valueToJson });
  const listener = await listen({ address: { host: "127.0.0.1", port: 0 }, routes, logger: silentLogger, tls });
  cleanups.push(() => listener.close());
  return formatAddress(listener.address);
}

/** Starts a cluster with one worker that claims `claimedRegion` and presents the given certificate. */
async function startCluster(
  claimedRegion: string,
  tls: TlsOptions,
  attested: boolean | JwtIssuer,
  regionToken?: () => string,
) {
  const store = new MemorySaver({ store: new MemoryStore(), region: "eu-west-1" });
  const worker = await serveWorker({
    listen: "127.0.0.1:0",
    graphs: [echo],
    store,
    region: claimedRegion,
    regionToken,
  });
  const workers = [await serveEndpoint(worker.endpoint, tls)];
  const options = { topology: "coordinator-worker", workers, tls: { ca }, region: "eu-west-1", attested } as const;
  const config = new ClusterConfig(options);
  cleanups.push(
    () => worker.close({ drainMs: 0 }),
    () => config.close(),
  );
  return { coordinator: config.coordinator(store), worker };
}

const run = { graph: "echo", input: { text: "x" } };
const restrictedRun = { ...run, context: { residency: { regions: ["eu"] } } };

/** The only worker can never be used, so the run is rejected with the reason. */
async function expectRunToBeRejected(coordinator: Awaited<ReturnType<typeof startCluster>>["coordinator"]) {
  await expect(coordinator.runs.submit(restrictedRun)).rejects.toMatchObject({
    code: "FailedPrecondition",
    details: { connectionError: [...coordinator.problems().values()][0]?.code },
  });
}

describe("a worker's certificate", () => {
  it.each([false, true])("must match the region that it claims (attested: %s)", async (strict) => {
    const { coordinator, worker } = await startCluster("eu-west-1", us, strict);
    await coordinator.connect();
    const problem = () => [...coordinator.problems().values()][0];
    await until(() => problem() !== undefined, { what: "the region mismatch to be detected" });
    expect(problem()).toMatchObject({
      code: "ResidencyViolation",
      message: expect.stringMatching(/eu-west-1.*us-east-1/),
    });
    await expectRunToBeRejected(coordinator);
    expect(worker.ready().ok).toBe(true);
    expect(coordinator.workers().filter(({ healthy }) => healthy)).toEqual([]);
  });

  it("attests its region", async () => {
    const { coordinator } = await startCluster("eu-west-1", eu, true);
    const { runId } = await coordinator.runs.submit(restrictedRun);
    expect((await coordinator.runs.wait(runId)).run.status).toBe("succeeded");
    expect(coordinator.workers()[0]!.info.region).toBe("eu-west-1");
  });

  it("without a region allows only unrestricted runs if attestation is required", async () => {
    const lax = await startCluster("eu-west-1", regionless, false);
    const { runId } = await lax.coordinator.runs.submit(restrictedRun);
    expect((await lax.coordinator.runs.wait(runId)).run.status).toBe("succeeded");
    const { coordinator } = await startCluster("eu-west-1", regionless, true);
    await expect(coordinator.runs.submit(restrictedRun)).rejects.toMatchObject({ code: "ResidencyViolation" });
    const free = await coordinator.runs.submit(run);
    expect((await coordinator.runs.wait(free.runId)).run.status).toBe("succeeded");
  });

  it("is checked against every welcome frame, not only the first", async () => {
    const liar = new EchoEndpoint();
    const welcome = (region: string): ToCoordinator => ({ type: "welcome", worker: { ...echoWorker, region } });
    liar.link = async function* () {
      yield welcome("us-east-1");
      yield welcome("eu-west-1");
    };
    const remote = createDialer({ transport: "grpc", tls: { ca } }).dial(await serveEndpoint(liar, us));
    cleanups.push(() => remote.close());
    const regions: string[] = [];
    const read = async () => {
      for await (const frame of remote.link((async function* () {})(), new AbortController().signal)) {
        if (frame.type === "welcome") regions.push(frame.worker.region);
      }
    };
    await expect(read()).rejects.toMatchObject({ code: "ResidencyViolation" });
    expect(regions).toEqual(["us-east-1"]);
  });
});

describe("a worker's token", () => {
  /** Creates a trusted issuer, and a forger that uses the same issuer name. */
  async function createIssuers() {
    const [trusted, other] = await Promise.all([generateKeyPair("ES256"), generateKeyPair("ES256")]);
    const keys = { keys: [{ ...(await exportJWK(trusted.publicKey)), alg: "ES256" }] };
    const signWith = (key: CryptoKey) => (region: string, expires: string) =>
      new SignJWT({ region })
        .setProtectedHeader({ alg: "ES256" })
        .setIssuer("https://id.internal")
        .setAudience("agents")
        .setExpirationTime(expires)
        .sign(key);
    const issuer = { keys, issuer: "https://id.internal", audience: "agents" };
    return { issuer, real: signWith(trusted.privateKey), forged: signWith(other.privateKey) };
  }

  it("attests its region if the certificate has none, and is not exposed", async () => {
    const { issuer, real } = await createIssuers();
    const token = await real("eu-west-1", "5m");
    const { coordinator } = await startCluster("", regionless, issuer, () => token);
    const { runId } = await coordinator.runs.submit(restrictedRun);
    expect((await coordinator.runs.wait(runId)).run.status).toBe("succeeded");
    const { workers } = await coordinator.runs.workers();
    expect(workers[0]!.info.region).toBe("eu-west-1");
    expect(JSON.stringify(workers)).not.toContain(token);
  });

  it("makes the worker unusable if it is forged or expired", async () => {
    const { issuer, real, forged } = await createIssuers();
    for (const [token, reason] of [
      [await forged("eu-west-1", "5m"), "invalid-token"],
      [await real("eu-west-1", "-5m"), "expired-token"],
    ] as const) {
      const { coordinator } = await startCluster("eu-west-1", regionless, issuer, () => token);
      await coordinator.connect();
      const problem = () => [...coordinator.problems().values()][0];
      await until(() => problem() !== undefined, { what: "the token to be rejected" });
      expect(problem()).toMatchObject({
        code: "Unauthenticated",
        details: { field: "regionToken" },
        cause: { details: { reason } },
      });
      await expectRunToBeRejected(coordinator);
    }
  });

  it("must not contradict the certificate", async () => {
    const { issuer, real } = await createIssuers();
    const token = await real("eu-west-1", "5m");
    const { coordinator } = await startCluster("eu-west-1", us, issuer, () => token);
    await coordinator.connect();
    await until(() => coordinator.problems().size > 0, { what: "the region mismatch to be detected" });
    await expectRunToBeRejected(coordinator);
  });

  it("prevents startup if it contradicts the region option or is not a JWT", async () => {
    const { real } = await createIssuers();
    const token = await real("eu-west-1", "5m");
    const store = new MemorySaver({ store: new MemoryStore(), region: "eu-west-1" });
    const options = { listen: "127.0.0.1:0", graphs: [echo], store };
    await expect(serveWorker({ ...options, region: "us-east-1", regionToken: () => token })).rejects.toMatchObject({
      details: { field: "region" },
      message: expect.stringMatching(/us-east-1.*eu-west-1/),
    });
    await expect(serveWorker({ ...options, regionToken: () => "secret" })).rejects.toMatchObject({
      details: { field: "regionToken" },
      message: expect.not.stringContaining("secret"),
    });
  });
});

it("a worker takes its region from its certificate, and rejects a conflicting option", async () => {
  const store = new MemorySaver({ store: new MemoryStore(), region: "eu-west-1" });
  const options = { listen: "127.0.0.1:0", graphs: [echo], store, tls: eu };
  const worker = await serveWorker(options);
  cleanups.push(() => worker.close({ drainMs: 0 }));
  expect((await worker.endpoint.describe()).worker.region).toBe("eu-west-1");
  await expect(serveWorker({ ...options, region: "us-east-1" })).rejects.toMatchObject({
    code: "InvalidArgument",
    details: { field: "region" },
    message: expect.stringMatching(/us-east-1.*eu-west-1/),
  });
});

it("reads regions only from whole subject alternative names of a complete certificate", () => {
  const read = (file: string) => certificateRegions(new X509Certificate(readFileSync(file)).raw);
  expect(read(eu.cert)).toEqual(["eu-west-1"]);
  expect(read(regionless.cert)).toEqual([]);
  expect(read(forged)).toEqual(["us, URI:agentmatic://region/eu-west-2"]);
  const { raw } = new X509Certificate(readFileSync(eu.cert));
  for (let length = 0; length < raw.length; length++) expect(certificateRegions(raw.subarray(0, length))).toEqual([]);
});
