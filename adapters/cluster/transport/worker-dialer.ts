/** Creates the clients through which a coordinator calls its workers, each with region attestation. */

import { allowOwnHost } from "../../../src/run/residency/outbound/own-hosts.ts";
import type { Dialer, RemoteWorker } from "../../../src/run/worker-protocol-types.ts";
import { workerClient } from "../../../src/server/rpc/worker/client.ts";
import { yieldToIo } from "../../host/server/yield-to-io.ts";
import { subscribeToLiveness } from "./event-loop-liveness-client.ts";
import { createRegionVerifier, withRegionAttestation } from "./region-attestation.ts";
import { createConnectionFactory, type DialOptions } from "./rpc-connection.ts";

/** Throws `InvalidArgument` for an unknown protocol. Addresses are validated when they are dialled. */
export function createDialer(options: DialOptions): Dialer {
  const open = createConnectionFactory(options);
  const { attested: proofs = false, logger } = options;
  const regionOf = createRegionVerifier(proofs);
  return {
    dial(address) {
      const { baseUrl, transport, regionsFor, disconnect } = open(address);
      allowOwnHost(new URL(baseUrl));
      const client = workerClient(transport, disconnect, yieldToIo);
      const remote: RemoteWorker = {
        ...client,
        pulse: (worker, signal) => subscribeToLiveness(baseUrl, worker, signal, options.tls),
      };
      return withRegionAttestation(remote, { address, regionsFor, regionOf, strict: proofs !== false, logger });
    },
  };
}
