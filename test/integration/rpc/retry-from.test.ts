/** A retry from a task over HTTP, RPC and the URL client, and beside servers and workers that do not know it. */
import { createConnectTransport } from "@connectrpc/connect-web";
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { AgentmaticError, MemorySaver } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { interceptCalls } from "../../../src/run/api/middleware.ts";
import { type Access, readBearerToken } from "../../../src/run/auth/grant.ts";
import { connectGraph } from "../../../src/sdk/agent/remote/mod.ts";
import { runClient } from "../../../src/server/rpc/runs/client.ts";
import { createFailoverRuns } from "../../../src/server/rpc/runs/failover-runs-client.ts";
import { buildInvoice } from "../../fixtures/retry-from/invoice.ts";
import { errorWith } from "../../support/error-matchers.ts";

const from = { name: "extract" };
const url = "http://localhost";

const access: Access = (headers) => {
  const [kind, name] = (headers.has("authorization") ? readBearerToken(headers)! : "tenant:acme").split(":");
  if (kind === "user")
    return { subject: name!, actions: [], userActions: ["read", "run"], tenant: "acme", user: name! };
  return { subject: name!, actions: kind === "writer" ? ["run"] : ["read", "run"], tenant: name! };
};

/** Serves a run `r` of the tenant acme that has failed. */
async function serveFailedRun() {
  const totals = ["unreadable", 42];
  const invoice = buildInvoice((task) => task === "extract" && totals.shift());
  const saver = new MemorySaver();
  const app = createApp({ graphs: { invoice }, store: saver, logger: { log() {} } });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  const handle = app.handler({ access });
  const fetch = (target: string | URL | Request, init?: RequestInit) => handle(new Request(target, init));
  const connect = (send = fetch) => runClient(createConnectTransport({ baseUrl: url, fetch: send }));
  const runs = connect();
  await runs.wait((await runs.submit({ graph: "invoice", runId: "r", context: { user: "ada" } })).runId);
  return { saver, fetch, connect, runs };
}

test("over RPC, a tenant previews and retries its run", async () => {
  const { runs } = await serveFailedRun();
  const { tasks } = await runs.listTasks({ runId: "r" });
  const preview = await runs.previewRetry("r", { from: tasks[1]!.from });
  expect(preview).toEqual({
    discarded: ["extract", "notify"].map((name) => ({ name, status: "finished", newKey: true })),
    siblingCount: 0,
    cleanedUp: false,
    needsConfirm: true,
    confirm: expect.any(String),
  });
  await expect(runs.retry("r", { from })).rejects.toEqual(
    errorWith("FailedPrecondition", { reason: "retry-needs-confirm" }),
  );
  expect(await runs.retry("r", { from, confirm: preview.confirm })).toMatchObject({ runId: "r" });
  await runs.wait("r");
  await runs.resume({ threadId: "r", runId: "answer", answer: true });
  expect((await runs.wait("answer")).output).toBe(42);
});

test("over HTTP, only the new route takes `from`", async () => {
  const { fetch, runs } = await serveFailedRun();
  const post = (action: string, body: object, token = "tenant:acme") => {
    const headers = { "content-type": "application/json", authorization: `Bearer ${token}` };
    return fetch(`${url}/runs/r/${action}`, { method: "POST", headers, body: JSON.stringify(body) });
  };
  const { confirm } = (await (await post("retry-preview", { from })).json()) as { confirm: string };
  expect((await post("retry", { from, confirm })).status).toBe(400);
  expect((await post("retry-from", {})).status).toBe(400);
  expect((await post("retry-from", { from, confirm }, "tenant:birch")).status).toBe(404);
  expect((await post("retry-from", { from, confirm })).status).toBe(201);
  expect((await runs.wait("r")).interrupts).toMatchObject([{ value: "Book it?" }]);
});

test("an end user cannot reach the runs API, and a caller who may not read learns no names from a refusal", async () => {
  const { fetch } = await serveFailedRun();
  const post = (path: string, body: object, token: string) => {
    const headers = { "content-type": "application/json", authorization: `Bearer ${token}` };
    return fetch(url + path, { method: "POST", headers, body: JSON.stringify(body) });
  };
  for (const action of ["retry-preview", "retry-from"])
    expect((await post(`/runs/r/${action}`, { from }, "user:ada")).status).toBe(403);
  expect((await post("/agentmatic.v1.RunService/ListTasks", { runId: "r" }, "user:ada")).status).toBe(403);
  const refuse = async (token: string) => (await post("/runs/r/retry-from", { from: { name: "?" } }, token)).text();
  expect(await refuse("tenant:acme")).toContain("extract");
  const redacted = await refuse("writer:acme");
  expect(redacted).toContain("retry-not-found");
  expect(redacted).not.toContain("extract");
});

test("through the URL client, a backend retries a run and an end user cannot", async () => {
  const { fetch } = await serveFailedRun();
  const open = async (token: string) =>
    (await connectGraph<ReturnType<typeof buildInvoice>>("invoice", { url, token, fetch })).run("r");
  await expect((await open("user:ada")).retry({ from })).rejects.toEqual(errorWith("PermissionDenied"));
  const run = await open("tenant:acme");
  await run.retry({ from, confirm: (await run.previewRetry({ from })).confirm });
  for await (const { interrupts } of run.watch()) if (interrupts[0]) await run.answer(interrupts[0].id, true);
  expect(await run.result()).toBe(42);
});

test("a server without the new call does not retry plainly", async () => {
  const { fetch, connect, runs } = await serveFailedRun();
  const older = connect(async (target, init) =>
    String(target).endsWith("/RetryFrom") ? new Response(null, { status: 404 }) : await fetch(target, init),
  );
  await expect(older.retry("r", { from })).rejects.toEqual(errorWith("Unsupported"));
  expect((await runs.list()).runs).toHaveLength(1);
});

test("a client sends a request to another server only if it has `confirm`", async () => {
  const sent: string[] = [];
  const server = interceptCalls({
    async unary({ name }) {
      if (name === "retryFrom" && sent.push(name) === 1)
        throw new AgentmaticError("Unavailable", "The response was lost.");
      return {};
    },
    async *stream() {},
  });
  const runs = createFailoverRuns([server, server], systemPorts);
  await expect(runs.retry("r", { from })).rejects.toEqual(errorWith("Unavailable"));
  expect(sent.splice(0)).toHaveLength(1);
  await runs.retry("r", { from, confirm: "previewed" });
  expect(sent).toHaveLength(2);
});
