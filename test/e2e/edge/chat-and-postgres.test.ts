/** Chat on real workerd, over a Postgres server that accepts only TLS. */
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import postgres from "postgres";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { bind } from "../../../adapters/host/network/bind.ts";
import { RestartableServer } from "../../integration/conformance/postgres/fixture.ts";
import { certificate } from "../../support/network/tls.ts";
import { bundleHandler, startWorkerd } from "../../support/runtimes/workerd.ts";
import { until } from "../../support/wait.ts";

const read = (path: string) => readFileSync(path, "utf8");
let server: RestartableServer;
let code: string;

beforeAll(async () => {
  server = await RestartableServer.start();
  const files = {
    "server.crt": read(certificate.worker.cert),
    "server.key": read(certificate.worker.key),
    "pg_hba.conf": "hostssl all all 127.0.0.1/32 scram-sha-256",
  };
  await server.configure(files, { ssl: "on" });
  code = await bundleHandler(join(import.meta.dirname, "chat-and-postgres-app.ts"), { nodeCompat: true });
}, 120_000);
afterAll(() => server?.[Symbol.asyncDispose]());

async function deploy(trustedCertificate: string) {
  const toolCalls: (() => void)[] = [];
  const toolServer = createServer((_, response) => toolCalls.push(() => response.end("3")));
  const { port } = await bind(toolServer, { host: "127.0.0.1", port: 0 });
  onTestFinished(() => void toolServer.close().closeAllConnections());
  const env = {
    DATABASE_URL: `${server.url.replace("127.0.0.1", "localhost")}?sslmode=require`,
    TOOL_URL: `http://127.0.0.1:${port}`,
  };
  const edge = await startWorkerd(code, env, { nodeCompat: true, trustedCertificate: read(trustedCertificate) });
  onTestFinished(async () => await edge[Symbol.asyncDispose]());
  return { url: edge.url, toolCalls };
}

test("an answer finishes once after its client disconnects, on at most two connections that then close", async () => {
  const { url, toolCalls } = await deploy(certificate.authority);
  const sql = postgres(server.url, { ssl: "require", max: 1 });
  onTestFinished(() => sql.end());
  const countConnections = async () =>
    (await sql`SELECT FROM pg_stat_activity WHERE application_name = 'agentmatic'`).length;
  const leave = new AbortController();
  const messages = [{ id: "m1", role: "user", parts: [{ type: "text", text: "Any left?" }] }];
  const { status } = await fetch(`${url}/api/chat`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ id: "c1", trigger: "submit-message", messages }),
    signal: leave.signal,
  });
  expect(status).toBe(200);
  await until(() => toolCalls.length > 0, { what: "the tool call" });
  expect(await countConnections()).toBeLessThanOrEqual(2);
  leave.abort();
  await (await fetch(`${url}/healthz`)).text();
  toolCalls[0]!();
  // A request to the worker could take the run over, so the test watches the store.
  const hasSucceeded = async () => (await sql`SELECT FROM agentmatic.runs WHERE status = 'succeeded'`).length > 0;
  await until(hasSucceeded, { what: "the answer" });
  expect(await (await fetch(`${url}/api/chat/c1/messages`)).text()).toContain("In stock.");
  expect(toolCalls).toHaveLength(1);
  await until(async () => (await countConnections()) === 0, { what: "the connections to close" });
});

test("an untrusted certificate is rejected", async () => {
  const { url } = await deploy(certificate.places);
  expect((await fetch(`${url}/readyz`)).status).toBe(503);
});
