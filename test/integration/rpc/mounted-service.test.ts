/** The command line reaches a runs API that a web backend serves under a path, over HTTP/1.1. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { ClusterConfig, connectRuns, runsFetch } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker, toNodeHandler } from "../../../adapters/node/mod.ts";
import { entrypoint, MemorySaver } from "../../../src/mod.ts";
import { tokenAccess } from "../../../src/run/auth/bearer-tokens.ts";
import { invalidField } from "../../support/error-matchers.ts";
import { root } from "../../support/imports.ts";
import { certificate } from "../../support/network/tls.ts";
import { run } from "../../support/process.ts";

const token = "operator-0123456789abcdef";

test("commands submit, stream and list runs, with TLS and a token", async () => {
  const store = new MemorySaver();
  const graphs = [entrypoint({ name: "shout" }, ({ text }: { text: string }) => text.toUpperCase())];
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs, store, drainMs: 0 });
  onTestFinished(() => worker.close());
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  onTestFinished(() => cluster.close());
  const access = tokenAccess([{ subject: "operator", token, actions: ["read", "run"] }]);
  const handler = runsFetch(cluster.coordinator(store), { basePath: "/api/agents", access });
  const tls = { cert: readFileSync(certificate.worker.cert), key: readFileSync(certificate.worker.key) };
  const server = createServer(tls, toNodeHandler(handler));
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close().closeAllConnections());

  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}/api/agents/`;
  const env = { AGENTMATIC_TOKEN: token, AGENTMATIC_TLS_CA: certificate.authority };
  const command = (...args: string[]) =>
    run(process.execPath, [join(root, "bin/agentmatic.ts"), "--server", url, ...args], { env });
  expect(await command("runs", "submit", "shout", "--input", '{"text":"hi"}', "--wait")).toMatchObject({
    code: 0,
    output: expect.stringContaining("HI"),
  });
  expect(await command("runs", "list")).toMatchObject({ code: 0, output: expect.stringContaining("shout") });

  await using anonymous = connectRuns(url, { tls: { ca: env.AGENTMATIC_TLS_CA } });
  await expect(anonymous.list({})).rejects.toMatchObject({ code: "Unauthenticated" });
});

test.each(["http://user:secret@127.0.0.1:9/api", "http://127.0.0.1:9/api?token=secret"])("rejects %s", (url) => {
  expect(() => connectRuns(url)).toThrow(invalidField("address"));
  expect(() => connectRuns(url)).not.toThrow("secret");
});
