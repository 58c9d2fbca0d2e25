import { join } from "node:path";
import { expect, it } from "vitest";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { listen } from "../../../adapters/host/server/rpc-server.ts";
import { findPython } from "../../../scripts/install/python.ts";
import { run } from "../../support/process.ts";
import { requireTool } from "../../support/tools.ts";
import { startCluster } from "./test-cluster.ts";

it("serves Python's langgraph-sdk and RemoteGraph", { timeout: 180_000 }, async () => {
  const python = requireTool("python", findPython);
  await using stack = new AsyncDisposableStack();
  const api = stack.adopt(await startCluster(), (cluster) => cluster.close()).replica();
  const server = await listen({
    address: { host: "127.0.0.1", port: 0 },
    routes() {},
    logger: { log() {} },
    mounts: { "/langgraph": (request) => api.fetch(request.url, request) },
  });
  stack.defer(() => server.close());
  const args = [join(import.meta.dirname, "python-client.py"), `http://${formatAddress(server.address)}/langgraph`];
  const { output } = await run(python, args, { timeoutMs: 120_000 });
  expect(output).toMatch(/^passed$/m);
});
