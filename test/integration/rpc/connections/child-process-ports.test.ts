/** A child of `--processes` serves only its parent, so local users cannot bypass the parent's mTLS. */
import { once } from "node:events";
import { connect } from "node:net";
import { afterAll, expect, it } from "vitest";
import type { DialOptions } from "../../../../adapters/cluster/transport/rpc-connection.ts";
import { createDialer } from "../../../../adapters/cluster/transport/worker-dialer.ts";
import { createSecret, secretHeader } from "../../../../adapters/host/auth/parent-authentication.ts";
import { type Address, formatAddress } from "../../../../adapters/host/network/address.ts";
import { startConnectionRouter } from "../../../../adapters/host/processes/connection-router.ts";
import { node } from "../../../../adapters/node/runtime.ts";
import { serveWorker } from "../../../../adapters/worker/serve-worker.ts";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import { silentLogger } from "../../../../src/ports.ts";
import { certificate } from "../../../support/network/tls.ts";

const host = "127.0.0.1";
const secret = createSecret();
const graph = new StateGraph({ text: Annotation<string>() })
  .addNode("noop", () => ({}))
  .addEdge(START, "noop")
  .compile({ name: "g" });
const options = { listen: `${host}:0`, metrics: `${host}:0`, graphs: [graph], store: "memory:" };
const child = await serveWorker(node, options, { index: 0, count: 1, port: 0, exposure: "local-pages", secret });
const parent = await startConnectionRouter({
  address: { host, port: 0 },
  tls: { ...certificate.worker, ca: certificate.authority },
  logger: silentLogger,
  backends: () => [{ index: 0, workerId: child.id, rpcPort: child.address.port, ready: true, secret }],
});
afterAll(() => Promise.all([parent.close(), child.close({ drainMs: 0 })]));

function describeWorker(address: Address, dial: DialOptions) {
  const remote = createDialer(dial).dial(formatAddress(address));
  return remote.describe().finally(() => remote.close());
}

it("serves a client with a certificate through the parent", async () => {
  const tls = { ...certificate.client, ca: certificate.authority };
  expect((await describeWorker(parent.address, { transport: "grpc", tls })).worker.workerId).toBe(child.id);
});

it("rejects direct calls over HTTP/2 and HTTP/1.1", async () => {
  await expect(describeWorker(child.address, { transport: "grpc" })).rejects.toMatchObject({ code: "Unavailable" });
  await expect(fetch(`http://${formatAddress(child.address)}/`)).rejects.toThrow(TypeError);
});

it.each([
  ["RPC", child.address.port],
  ["heartbeat", child.pulsePort!],
])("closes a connection to the %s port that has the wrong secret", async (_, port) => {
  const socket = connect({ host, port }).resume();
  socket.write(`${createSecret()}GET / HTTP/1.1\r\nHost: localhost\r\n\r\n`);
  await once(socket, "close");
  expect(socket.bytesRead).toBe(0);
});

it("serves metrics only with the secret", async () => {
  const url = `http://${formatAddress(child.metricsAddress!)}/metrics`;
  expect((await fetch(url)).status).toBe(403);
  expect((await fetch(url, { headers: { [secretHeader]: secret } })).status).toBe(200);
});
