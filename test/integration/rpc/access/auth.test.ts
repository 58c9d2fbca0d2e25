/** Authentication and authorization on the worker and runs ports. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { exportJWK, generateKeyPair, type JWTPayload, SignJWT } from "jose";
import { afterAll, afterEach, beforeAll, describe, expect, it } from "vitest";
import {
  type Access,
  ClusterConfig,
  connectRuns,
  jwtAccess,
  parseTokens,
  serveRuns,
  tokenAccess,
} from "../../../../adapters/cluster/mod.ts";
import type { DialProtocol } from "../../../../adapters/cluster/transport/rpc-connection.ts";
import { createDialer } from "../../../../adapters/cluster/transport/worker-dialer.ts";
import { createAccess, tokenFileAccess } from "../../../../adapters/host/auth/port-authentication.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";

const protocols: readonly DialProtocol[] = ["grpc", "connect", "grpc-web"];
const token = (name: string) => `${name}-0123456789abcdef`;
const tokenList = `
# name    token                          may              tenant
app       ${token("app")}                read,run,work
support   ${token("support")}            read
sender    ${token("sender")}             run
acme      ${token("acme")}               read,run         acme
globex    ${token("globex")}             read,run         globex
`;
const cleanups: (() => Promise<unknown> | unknown)[] = [];

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
});

const shout = new StateGraph({ text: Annotation<string>(), loud: Annotation<string>() })
  .addNode("shout", ({ text }) => ({ loud: text.toUpperCase() }))
  .addEdge(START, "shout")
  .compile({ name: "shout" });

async function start(access: Access = tokenAccess(parseTokens(tokenList))) {
  const store = new MemorySaver();
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [shout], store, access });
  const address = formatAddress(worker.address);
  const config = new ClusterConfig({ topology: "coordinator-worker", workers: [address], token: token("app") });
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator: config.coordinator(store), access });
  cleanups.push(
    () => worker.close({ drainMs: 0 }),
    () => config.close(),
    () => server.close(),
  );
  const runs = (bearerToken?: string, transport: DialProtocol = "grpc") => {
    const client = connectRuns(formatAddress(server.address), { transport, token: bearerToken });
    cleanups.push(() => client.close());
    return client;
  };
  return { worker: address, service: formatAddress(server.address), runs };
}

describe.each(protocols)("over %s", (transport) => {
  it("allows an authenticated caller only the actions of its token", async () => {
    const { runs } = await start();
    const app = runs(token("app"), transport);
    await app.submit({ runId: "a", graph: "shout", input: { text: "hi" } });
    expect((await app.wait("a")).output).toMatchObject({ loud: "HI" });
    const support = runs(token("support"), transport);
    expect((await support.get("a")).status).toBe("succeeded");
    await expect(support.submit({ graph: "shout" })).rejects.toMatchObject({
      code: "PermissionDenied",
      details: { action: "run" },
    });
  });

  it.each([
    ["without a token", undefined, "missing-token"],
    ["with an unknown token", token("nobody"), "unknown-token"],
  ])("rejects a call %s", async (_, bearerToken, reason) => {
    const { runs, worker } = await start();
    const rejection = { code: "Unauthenticated", details: { reason } };
    await expect(runs(bearerToken, transport).list()).rejects.toMatchObject(rejection);
    const remote = createDialer({ transport, token: bearerToken }).dial(worker);
    cleanups.push(() => remote.close());
    await expect(remote.describe()).rejects.toMatchObject(rejection);
  });
});

it("authorizes each call on a multiplexed stream", async () => {
  const { runs } = await start();
  const [app, support, sender] = ["app", "support", "sender"].map((name) => runs(token(name)));
  const run = { graph: "shout", encoded: { kind: "input", input: encodeValue({ text: "hi" }) } } as const;
  await app!.submit({ ...run, runId: "a" });
  await sender!.submit({ ...run, runId: "b" });
  for (const client of [app!, support!]) expect((await client.wait("b", { encoded: true })).encoded).toBeDefined();
  await expect(support!.submit(run)).rejects.toMatchObject({ details: { action: "run" } });
  await expect(sender!.wait("a", { encoded: true })).rejects.toMatchObject({ details: { action: "read" } });
});

it("requires the work permission to call a worker", async () => {
  const { worker } = await start();
  const remote = createDialer({ transport: "grpc", token: token("acme") }).dial(worker);
  cleanups.push(() => remote.close());
  await expect(remote.describe()).rejects.toMatchObject({ code: "PermissionDenied", details: { action: "work" } });
});

it("applies the same rules to the HTTP API, and leaves health checks open", async () => {
  const { service } = await start();
  const send = (path: string, init: RequestInit = {}, bearerToken?: string) =>
    fetch(`http://${service}${path}`, {
      ...init,
      headers: bearerToken ? { authorization: `Bearer ${bearerToken}` } : {},
    });
  const rejection = await send("/runs");
  expect(rejection.status).toBe(401);
  expect(rejection.headers.get("www-authenticate")).toBe("Bearer");
  expect(await rejection.json()).toMatchObject({
    error: { code: "Unauthenticated", details: { reason: "missing-token" } },
  });
  expect((await send("/runs", {}, token("support"))).status).toBe(200);
  const posted = { method: "POST", body: JSON.stringify({ graph: "shout" }) };
  expect((await send("/runs", posted, token("support"))).status).toBe(403);
  expect((await send("/runs", posted, token("app"))).status).toBe(201);
  const health = { method: "POST", headers: { "content-type": "application/json" }, body: "{}" };
  expect((await fetch(`http://${service}/grpc.health.v1.Health/Check`, health)).status).toBe(200);
});

it.each([
  ["/grpc.health.v1.Health/../../runs", 401],
  ["/grpc.health.v1.Health/%2e%2e/%2E./runs", 400],
  ["/grpc.health.v1.Health/Check/../../../runs", 401],
])("does not take %s for a health check", async (path, refusal) => {
  const { service } = await start();
  const [host, port] = service.split(":");
  const status = await new Promise((resolve, reject) => {
    const sent = request({ host, port, path }, (response) => resolve(response.resume().statusCode));
    sent.on("error", reject).end();
  });
  expect(status).toBe(refusal);
});

describe("tenants", () => {
  it("cannot copy another tenant's state with an encoded update", async () => {
    const { runs } = await start();
    const [acme, globex] = ["acme", "globex"].map((name) => runs(token(name)));
    await globex!.submit({ runId: "r", threadId: "t", graph: "shout", input: { text: "secret" } });
    await globex!.wait("r");
    const { checkpointId } = await globex!.getState({ threadId: "t" });
    const input = encodeValue({ kind: "copy", threadId: "globex/t", checkpointId });
    const copy = { runId: "c", threadId: "c", graph: "shout", encoded: { kind: "update", input } } as const;
    await expect(acme!.submit(copy)).rejects.toMatchObject({ code: "InvalidArgument" });
    await expect(acme!.getState({ threadId: "c" })).rejects.toMatchObject({ code: "NotFound" });
  });

  it("have separate namespaces for run and thread IDs", async () => {
    const { runs } = await start();
    const [acme, globex, app] = ["acme", "globex", "app"].map((name) => runs(token(name)));
    for (const [text, tenant] of [
      ["one", acme!],
      ["two", globex!],
    ] as const) {
      const run = await tenant.submit({ runId: "r", threadId: "t", graph: "shout", input: { text } });
      expect(run).toMatchObject({ runId: "r", threadId: "t" });
      expect((await tenant.wait("r")).output).toMatchObject({ loud: text.toUpperCase() });
    }
    expect((await acme!.getState({ threadId: "t" })).values).toMatchObject({ loud: "ONE" });
    expect(await globex!.threads()).toEqual(["t"]);
    expect((await acme!.list()).runs).toMatchObject([{ runId: "r", caller: "acme" }]);
    expect((await app!.list()).runs.map(({ runId }) => runId)).toEqual(["acme/r", "globex/r"]);
    await app!.submit({ runId: "own", graph: "shout", input: { text: "x" } });
    for (const id of ["own", "globex/r", "../globex/r"]) {
      await expect(acme!.get(id)).rejects.toMatchObject({ code: "NotFound" });
      await expect(acme!.cancel(id)).rejects.toMatchObject({ code: "NotFound" });
    }
  });

  it("own the run that forks one of their threads", async () => {
    const { runs } = await start();
    const acme = runs(token("acme"));
    await acme.submit({ runId: "r", threadId: "t", graph: "shout", input: { text: "x" } });
    await acme.wait("r");
    const fork = await acme.fork({ threadId: "t", newThreadId: "u" });
    expect(fork).toMatchObject({ threadId: "u" });
    expect(await acme.fork({ threadId: "t", newThreadId: "u" })).toEqual(fork);
    const { runId } = await acme.getState({ threadId: "u" });
    expect(await acme.get(runId)).toMatchObject({ threadId: "u", caller: "acme" });
    expect((await acme.list()).runs.map(({ threadId }) => threadId).sort()).toEqual(["t", "u"]);
  });

  it("get the same error for an empty ID as other callers", async () => {
    const { runs } = await start();
    const [acme, app] = ["acme", "app"].map((name) => runs(token(name)));
    for (const client of [acme!, app!]) {
      await expect(client.get("")).rejects.toMatchObject({ code: "InvalidArgument", details: { field: "runId" } });
      await expect(client.getState({ threadId: "" })).rejects.toMatchObject({
        code: "InvalidArgument",
        details: { field: "threadId" },
      });
    }
  });

  it("cannot impersonate another caller or list workers", async () => {
    const { runs } = await start();
    const acme = runs(token("acme"));
    await acme.submit({
      runId: "r",
      graph: "shout",
      input: { text: "x" },
      context: { caller: "globex" },
      key: "globex",
    });
    expect(await acme.get("r")).toMatchObject({ caller: "acme" });
    expect((await runs(token("globex")).list()).runs).toEqual([]);
    await expect(acme.workers()).rejects.toMatchObject({ code: "PermissionDenied" });
  });
});

describe("JSON Web Tokens", () => {
  const issuer = "https://login.example";
  const audience = "agentmatic";
  let keys: { trusted: CryptoKey; untrusted: CryptoKey; url: string };

  beforeAll(async () => {
    const [trusted, untrusted] = await Promise.all([generateKeyPair("ES256"), generateKeyPair("ES256")]);
    const body = JSON.stringify({ keys: [{ ...(await exportJWK(trusted.publicKey)), kid: "1", alg: "ES256" }] });
    const server = createServer((_, response) => response.setHeader("content-type", "application/json").end(body));
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const { port } = server.address() as { port: number };
    keys = { trusted: trusted.privateKey, untrusted: untrusted.privateKey, url: `http://127.0.0.1:${port}/keys` };
    close = () => server.close();
  });
  let close = () => {};
  afterAll(() => void close());

  const sign = (claims: JWTPayload, { key = keys.trusted, expires = "5 min" } = {}) =>
    new SignJWT({ scope: "openid agentmatic:read agentmatic:run", ...claims })
      .setProtectedHeader({ alg: "ES256", kid: "1" })
      .setSubject("mia")
      .setIssuer(String(claims.iss ?? issuer))
      .setAudience(String(claims.aud ?? audience))
      .setExpirationTime(expires)
      .sign(key);

  it("from the identity provider grant their scopes, tenant and residency", async () => {
    const { runs } = await start(withAppToken(jwtAccess({ keys: keys.url, issuer, audience })));
    const mia = runs(await sign({ tenant: "acme" }));
    await mia.submit({ runId: "r", graph: "shout", input: { text: "x" } });
    expect(await mia.get("r")).toMatchObject({ caller: "acme" });
    const outsideRegion = runs(await sign({ residency: ["eu"] })).submit({ graph: "shout" });
    await expect(outsideRegion).rejects.toMatchObject({ code: "ResidencyViolation" });
    await expect(runs(await sign({ residency: [] })).list()).rejects.toMatchObject({ code: "Unauthenticated" });
    await expect(runs(await sign({ scope: "agentmatic:read" })).submit({ graph: "shout" })).rejects.toMatchObject({
      code: "PermissionDenied",
    });
  });

  it.each<[JWTPayload, string[]]>([
    [{ scope: ["agentmatic:read", "agentmatic:run"] }, ["read", "run"]],
    [{ scp: "User.Read agentmatic:read" }, ["read"]],
    [{ scp: ["agentmatic:run"] }, ["run"]],
    [{ scope: "agentmatic:read", roles: ["agentmatic:work", "agentmatic:admin"] }, ["read", "work", "admin"]],
    [{ roles: ["admin", "not agentmatic:admin", ["agentmatic:run"], 7], scp: { "agentmatic:read": true } }, []],
  ])("with claims %j grant %j", async (claims, actions) => {
    const headers = new Headers({ authorization: `Bearer ${await sign({ scope: undefined, ...claims })}` });
    expect(await jwtAccess({ keys: keys.url, issuer, audience })(headers)).toMatchObject({ actions });
  });

  it.each([
    ["tenantClaim", "tenant", "acme", "acme"],
    ["residencyClaim", "residency", "eu", ["eu"]],
  ])("must have the claim that %s names, in which * lifts the restriction", async (option, field, value, expected) => {
    const access = jwtAccess({ keys: keys.url, issuer, audience, [option]: "org.id" });
    const grantFor = async (claims: JWTPayload) =>
      access(new Headers({ authorization: `Bearer ${await sign(claims)}` }));
    for (const claims of [{}, { [field]: value }, { org: {} }, { "org.id": null }])
      await expect(grantFor(claims)).rejects.toThrow(expect.objectContaining({ code: "Unauthenticated" }));
    for (const claims of [{ "org.id": value }, { org: { id: value } }])
      expect(await grantFor(claims)).toHaveProperty(field, expected);
    expect(await grantFor({ "org.id": "*" })).not.toHaveProperty(field);
  });

  it.each<[string, () => Promise<string>, object]>([
    ["has expired", () => sign({}, { expires: "5 min ago" }), { reason: "expired-token" }],
    ["has the wrong audience", () => sign({ aud: "mail" }), { reason: "invalid-claim", claim: "aud" }],
    ["has the wrong issuer", () => sign({ iss: "https://evil.example" }), { reason: "invalid-claim", claim: "iss" }],
    ["is signed with an untrusted key", () => sign({}, { key: keys.untrusted }), { reason: "invalid-token" }],
    ["is not signed", async () => `${btoa('{"alg":"none"}')}.${btoa("{}")}.`, { reason: "invalid-token" }],
    ["is malformed", async () => "a.b.c", { reason: "invalid-token" }],
  ])("are rejected if the token %s", async (_, createToken, details) => {
    const { runs } = await start(withAppToken(jwtAccess({ keys: keys.url, issuer, audience })));
    await expect(runs(await createToken()).list()).rejects.toMatchObject({ code: "Unauthenticated", details });
  });

  /** Also accepts the static token that the test's coordinator uses. */
  function withAppToken(signed: Access): Access {
    const listed = tokenAccess(parseTokens(tokenList));
    return (headers) => (headers.get("authorization")?.includes(token("app")) ? listed(headers) : signed(headers));
  }
});

it.each([
  ["app short read", "tokens, line 1, token", "16"],
  [`app ${token("a")} fly`, "tokens, line 1", "fly"],
  [`app ${token("a")} read\nacme ${token("a")} read acme`, "tokens, line 2, token", "line 1"],
  [`acme ${token("a")} read ac/me`, "tokens, line 1, tenant", "ac/me"],
  [`lg ${token("a")} read lg`, "tokens, line 1, tenant", "lg"],
  [`acme ${token("a")} read acme eu,,us`, "tokens, line 1, residency", "residency"],
  [`\napp ${token("a")}`, "tokens, line 2", "NAME TOKEN ACTION"],
])("rejects an invalid token list and locates the mistake: %s", (text, field, mention) => {
  const load = () => tokenAccess(parseTokens(text));
  expect(load).toThrow(expect.objectContaining({ code: "InvalidArgument", details: { field } }));
  expect(load).toThrow(mention);
});

it.each([
  ["app read,run %", "tokens, line 1"],
  ["app read,run-read,run read %", "tokens, line 1, tenant"],
])("does not echo a token that is in the wrong column: %s", (line, field) => {
  const secret = "q3VvY2gtYmlyZHM+/aGVyZQ==";
  expect(() => tokenAccess(parseTokens(line.replace("%", secret)))).toThrow(
    expect.objectContaining({ details: { field }, message: expect.not.stringContaining(secret.slice(0, 6)) }),
  );
});

it("reloads a changed token file, and logs and ignores an invalid one", () => {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-tokens-"));
  cleanups.push(() => rmSync(folder, { recursive: true, force: true }));
  const file = join(folder, "tokens");
  const { lines, logger } = virtualPorts();
  writeFileSync(file, `a ${token("a")} read`);
  const access = tokenFileAccess(file, logger);
  const send = (name: string) => () => access(new Headers({ authorization: `Bearer ${token(name)}` }));
  expect(send("a")()).toMatchObject({ subject: "a" });
  writeFileSync(file, `bob ${token("b")} read`);
  expect(send("a")).toThrow(expect.objectContaining({ code: "Unauthenticated" }));
  writeFileSync(file, `carol ${token("c")} reed`);
  for (const _ of [1, 2]) expect(send("b")()).toMatchObject({ subject: "bob" });
  expect(lines).toMatchObject([{ level: "error", fields: { error: expect.stringContaining("reed") } }]);
});

it.each(["", "\n# app TOKEN read\n"])(
  "refuses the token file %j at the start, but lets it revoke the last token",
  (empty) => {
    const folder = mkdtempSync(join(tmpdir(), "agentmatic-tokens-"));
    cleanups.push(() => rmSync(folder, { recursive: true, force: true }));
    const file = join(folder, "tokens");
    const { logger } = virtualPorts();
    writeFileSync(file, empty);
    expect(() => tokenFileAccess(file, logger)).toThrow(`${file} has no token`);
    const jwt = { keys: { keys: [] }, issuer: "idp", audience: "runs" };
    expect(createAccess({ tokens: file, jwt, logger })).toBeTypeOf("function");
    writeFileSync(file, `a ${token("a")} read`);
    const access = tokenFileAccess(file, logger);
    writeFileSync(file, empty);
    expect(() => access(new Headers({ authorization: `Bearer ${token("a")}` }))).toThrow("Unknown bearer token");
  },
);
