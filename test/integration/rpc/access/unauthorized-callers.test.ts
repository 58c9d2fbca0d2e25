/** Indirect ways in which a caller might exceed its permissions. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, describe, expect, it } from "vitest";
import {
  type Access,
  ClusterConfig,
  connectRuns,
  parseTokens,
  runsFetch,
  serveRuns,
  tokenAccess,
} from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { tlsFrom } from "../../../../adapters/host/options/tls-options.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { accessFrom } from "../../../../bin/settings/auth-options.ts";
import { peerOptionsFrom } from "../../../../bin/worker-cli/peer-options.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { silentLogger } from "../../../../src/ports.ts";

const token = (name: string) => `${name}-0123456789abcdef`;
const tokenList = `
app       ${token("app")}       read,run,work
support   ${token("support")}   read
auditor   ${token("auditor")}   read    acme
`;
const cleanups: (() => Promise<unknown> | unknown)[] = [];

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
});

const blocking = new StateGraph({ text: Annotation<string>() })
  .addNode(
    "wait",
    (_, { signal }) =>
      new Promise<object>((_resolve, reject) => {
        signal.addEventListener("abort", () => reject(signal.reason));
      }),
  )
  .addEdge(START, "wait")
  .compile({ name: "blocking" });

/** Streams more data than the buffers between the worker and a reader can hold. */
const streaming = new StateGraph({ text: Annotation<string>() })
  .addNode("talk", async (_, context) => {
    for (let part = 0; part < 800; part++) {
      context.stream("x".repeat(16_384));
      await new Promise(setImmediate);
    }
    return { text: "done" };
  })
  .addNode("end", () => ({ text: "over" }))
  .addEdge(START, "talk")
  .addEdge("talk", "end")
  .compile({ name: "streaming" });

/** Pass `null` to disable authentication. */
async function start(access: Access | null = tokenAccess(parseTokens(tokenList))) {
  const store = new MemorySaver();
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [blocking, streaming], store });
  const config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  const coordinator = config.coordinator(store);
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator, ...(access ? { access } : {}) });
  cleanups.push(
    () => worker.close({ drainMs: 0 }),
    () => config.close(),
    () => server.close(),
  );
  const service = formatAddress(server.address);
  const runs = (name: string) => {
    const client = connectRuns(service, { token: token(name) });
    cleanups.push(() => client.close());
    return client;
  };
  return { service, runs, coordinator };
}

describe("a read-only caller", () => {
  it.each([
    ["support", "a"],
    ["auditor", "acme/a"],
  ])("cannot cancel a run by disconnecting: %s", async (name, stored) => {
    const { runs, service } = await start();
    const app = runs("app");
    await app.submit({ graph: "blocking", runId: stored });
    const reader = runs(name);
    expect((await reader.get("a")).status).not.toBe("cancelled");
    const rejection = { code: "PermissionDenied", details: { action: "run" } };
    await expect(reader.wait("a", { onDisconnect: "cancel" })).rejects.toMatchObject(rejection);
    const joined = reader.join("a", { onDisconnect: "cancel" })[Symbol.asyncIterator]();
    await expect(joined.next()).rejects.toMatchObject(rejection);
    const response = await fetch(`http://${service}/runs/a/result?on_disconnect=cancel`, {
      headers: { authorization: `Bearer ${token(name)}` },
    });
    expect(response.status).toBe(403);
    await response.body?.cancel();
    expect(await app.get(stored)).toMatchObject({ cancelRequested: false });
    await app.cancel(stored);
  });
});

it("a read-only subscriber cannot stall a run with backpressure", { timeout: 25_000 }, async () => {
  const { runs } = await start();
  const app = runs("app");
  await app.submit({ graph: "streaming", runId: "a" });
  const events = runs("support")
    .join("a", { events: ["custom"], encoded: true })
    [Symbol.asyncIterator]();
  await events.next();
  // The subscriber stops reading here.
  expect((await app.wait("a")).run.status).toBe("succeeded");
  await events.return?.();
});

describe("a custom access function", () => {
  const known = new Map([[`Bearer ${token("app")}`, { subject: "app", actions: ["read"] as const }]]);

  it.each<[string, Access]>([
    ["returns undefined", (headers) => known.get(headers.get("authorization") ?? "")!],
    ["rejects without a reason", () => Promise.reject()],
  ])("that %s denies access", async (_, access) => {
    const { runs, service } = await start(access);
    const rejection = { code: "Unauthenticated" };
    await expect(runs("nobody").list()).rejects.toMatchObject(rejection);
    const response = await fetch(`http://${service}/runs`);
    expect(response.status).toBe(401);
    expect(await response.json()).toMatchObject({ error: rejection });
  });
});

describe("CSRF protection", () => {
  const site = { origin: "https://evil.example" };
  const body = JSON.stringify({ graph: "blocking", runId: "a" });

  it.each<[string, Record<string, string>]>([
    ["a form post", { ...site, "content-type": "application/x-www-form-urlencoded" }],
    ["a plain-text post", { ...site, "content-type": "text/plain;charset=UTF-8" }],
    ["a post identified by Sec-Fetch-Site", { "sec-fetch-site": "cross-site", "content-type": "text/plain" }],
  ])("rejects %s from another site", async (_, headers) => {
    const { service, runs } = await start(null);
    const response = await fetch(`http://${service}/runs`, { method: "POST", headers, body });
    expect(response.status).toBe(403);
    expect(await response.json()).toMatchObject({ error: { code: "PermissionDenied" } });
    expect((await runs("app").list()).runs).toEqual([]);
  });

  it.each<[string, (service: string) => Record<string, string>]>([
    ["a command-line client", () => ({ "content-type": "application/x-www-form-urlencoded" })],
    ["a same-origin page", (service) => ({ origin: `http://${service}`, "content-type": "text/plain" })],
    ["a request that required a CORS preflight", () => ({ ...site, "content-type": "application/json" })],
  ])("allows %s", async (_, headersOf) => {
    const { service, runs } = await start(null);
    const response = await fetch(`http://${service}/runs`, { method: "POST", headers: headersOf(service), body });
    expect(response.status).toBe(201);
    await runs("app").cancel("a");
  });
});

it("peers read their webhook host allowlist from the environment", () => {
  const env = { AGENTMATIC_WEBHOOK_SECRET: "whsec_x", AGENTMATIC_WEBHOOK_HOSTS: "app.example.com, hooks:8080" };
  const flags = { listen: "127.0.0.1:9090", label: {}, peers: ["peer-1:9090"] };
  expect(peerOptionsFrom(flags, env)?.webhooks?.hosts).toEqual(["app.example.com", "hooks:8080"]);
});

it("runsFetch enforces the same access rules", async () => {
  const { coordinator, runs } = await start(null);
  const handler = runsFetch(coordinator, { access: tokenAccess(parseTokens(tokenList)) });
  const send = async (name: string, path: string, init: RequestInit = {}) => {
    const headers = { authorization: `Bearer ${token(name)}`, "content-type": "application/json" };
    return await handler(new Request(`http://app${path}`, { ...init, headers }));
  };
  const post = (body: unknown) => ({ method: "POST", body: JSON.stringify(body) });
  expect((await send("app", "/runs", post({ graph: "blocking", runId: "a" }))).status).toBe(201);
  expect((await send("nobody", "/runs/a")).status).toBe(401);
  expect((await send("support", "/runs/a")).status).toBe(200);
  expect((await send("support", "/runs/a", { method: "DELETE" })).status).toBe(403);
  expect((await send("auditor", "/runs/a")).status).toBe(404);
  const call = (name: string) => send(name, "/agentmatic.v1.RunService/Get", post({ runId: "a" }));
  expect(await (await call("nobody")).json()).toMatchObject({ code: "unauthenticated" });
  expect(await (await call("auditor")).json()).toMatchObject({ code: "not_found" });
  expect(await (await call("support")).json()).toMatchObject({ run: { runId: "a" } });
  await runs("app").cancel("a");
});

it("does not expose an access function's error to the caller", async () => {
  const { service } = await start(() => Promise.reject(new Error("connect postgres://owner:secret@db")));
  const response = await fetch(`http://${service}/runs`);
  expect(response.status).toBe(500);
  expect(await response.text()).not.toContain("secret");
});

it("an empty flag does not override security settings from the environment", () => {
  const flags = { listen: "0.0.0.0:9090", label: {}, tokens: "", tlsCa: "" };
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-flags-"));
  cleanups.push(() => rmSync(folder, { recursive: true, force: true }));
  const tokens = join(folder, "tokens");
  writeFileSync(tokens, tokenList);
  const env = { AGENTMATIC_TOKENS: tokens, AGENTMATIC_TLS_CA: "/tls/ca.crt" };
  expect(accessFrom(flags, env, silentLogger)).toBeDefined();
  expect(tlsFrom(env, flags)).toEqual({ ca: "/tls/ca.crt" });
});

it("an unauthenticated RPC is rejected unparsed, and a caller that is still uploading gets that error", async () => {
  const { service, runs } = await start();
  const text = "x".repeat(8_000_000);
  const stranger = runs("stranger");
  for (let attempt = 0; attempt < 3; attempt++) {
    await expect(stranger.submit({ graph: "blocking", input: { text } })).rejects.toMatchObject({
      code: "Unauthenticated",
    });
    const init = { method: "POST", headers: { "content-type": "application/json" }, body: text };
    const response = await fetch(`http://${service}/agentmatic.v1.RunService/Submit`, init);
    expect(await response.json()).toMatchObject({ code: "unauthenticated" });
  }
});
