/** Prints the region that this runtime reads from a worker's TLS certificate. */

import { createDialer } from "../../../../adapters/cluster/transport/worker-dialer.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { listen } from "../../../../adapters/host/server/rpc-server.ts";
import { silentLogger } from "../../../../src/ports.ts";
import { workerRoutes } from "../../../../src/server/rpc/worker/routes.ts";
import { EchoEndpoint, toJson } from "../../../integration/rpc/echo-worker.ts";
import { certificate } from "../../../support/network/tls.ts";

const { places, eu, us } = certificate;
for (const tls of [eu, us]) {
  const routes = workerRoutes(new EchoEndpoint(), { toJson });
  const listener = await listen({ address: { host: "127.0.0.1", port: 0 }, routes, logger: silentLogger, tls });
  const dialer = createDialer({ transport: "grpc", tls: { ca: places }, attested: true });
  const remote = dialer.dial(formatAddress(listener.address));
  const result = await remote.describe().then(
    ({ worker }) => worker.region,
    (thrown: Error) => thrown.message,
  );
  console.log(result);
  await remote.close();
  await listener.close();
}
process.exit(0);
