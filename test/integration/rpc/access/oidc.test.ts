/** The server's half of OpenID Connect sign-in: which tokens it accepts, what they grant, and what it logs. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { exportJWK, generateKeyPair, type JWTPayload, SignJWT } from "jose";
import { afterAll, expect, it } from "vitest";
import { serveRuns } from "../../../../adapters/cluster/mod.ts";
import { createOidcSignIn, type OidcOptions, requireSignIn } from "../../../../adapters/host/auth/oidc-sign-in.ts";
import { logOperatorActions } from "../../../../adapters/host/logging/log-operator-actions.ts";
import { oidcFrom } from "../../../../bin/settings/oidc-options.ts";
import { type Logger, systemPorts } from "../../../../src/ports.ts";
import { forward, interceptCalls } from "../../../../src/run/api/middleware.ts";
import { type OperationName, operations } from "../../../../src/run/api/operations.ts";
import { startCluster } from "../../../unit/server/runs-service/eu-cluster.ts";

const { publicKey, privateKey } = await generateKeyPair("ES256");
const keys = [await exportJWK(publicKey)];
/** Serves a correct provider at the root, and misconfigured ones below it. */
const provider = createServer(({ url = "" }, response) => {
  const [, variant] = url.split("/");
  const metadata = { issuer, authorization_endpoint: issuer, token_endpoint: issuer, jwks_uri: `${issuer}/keys` };
  if (variant === "plain")
    Object.assign(metadata, { issuer: `${issuer}/plain`, token_endpoint: "http://login.example" });
  response.writeHead(variant === "down" ? 503 : 200).end(JSON.stringify(variant === "keys" ? { keys } : metadata));
}).listen(0, "127.0.0.1");
await once(provider, "listening");
afterAll(() => void provider.close().closeAllConnections());
const issuer: string = `http://127.0.0.1:${(provider.address() as AddressInfo).port}`;
const client = { issuer, clientId: "console" };
const reader = { subject: "u1", actions: ["read"] };
const mapped: Partial<OidcOptions> = {
  claims: { roles: "realm.groups", tenant: "https://a.example/org", residency: "region" },
  roles: { support: ["read", "run"] },
};
const staff = { realm: { groups: ["support"] }, "https://a.example/org": "acme", region: "eu" };

it.each<[string, JWTPayload, Partial<OidcOptions>, object]>([
  ["a default role", {}, {}, reader],
  ["a verified email", { email: "a@b.example", email_verified: true }, {}, { ...reader, subject: "a@b.example" }],
  ["an unverified email", { email: "a@b.example" }, {}, reader],
  ["a named subject", { upn: "ada" }, { claims: { subject: "upn" } }, { ...reader, subject: "ada" }],
  [
    "scopes and other permissions",
    { scope: "agentmatic:run", roles: ["agentmatic:read", "agentmatic:admin"] },
    {},
    reader,
  ],
  ["default restrictions", { tenant: "acme", residency: ["eu"] }, {}, { ...reader, tenant: "acme", residency: ["eu"] }],
  ["mapped claims", staff, mapped, { subject: "u1", actions: ["read", "run"], tenant: "acme", residency: ["eu"] }],
  [
    "wildcards",
    { ...staff, "https://a.example/org": "*", region: "*" },
    mapped,
    { subject: "u1", actions: ["read", "run"] },
  ],
  ["several audiences", { aud: ["console", "api"], azp: "console" }, {}, reader],
])("maps an ID token with %s", async (_, claims, options, grant) => {
  expect(await authenticate(await bearer(claims), options)).toEqual(grant);
});

it.each<[string, JWTPayload, Partial<OidcOptions>]>([
  ["no role", { roles: undefined }, {}],
  ["a role that only contains a known one", { roles: "not agentmatic:read" }, {}],
  ["a role named like an object's member", { roles: ["constructor"] }, {}],
  ["a default role that a mapping replaces", {}, { roles: { support: ["read"] } }],
  ["a missing tenant claim", { ...staff, "https://a.example/org": undefined }, mapped],
  ["a missing residency claim", { ...staff, region: undefined }, mapped],
  ["a null tenant", { tenant: null }, {}],
  ["an empty residency", { residency: [] }, {}],
  ["no subject", { sub: "" }, {}],
  ["another audience", { aud: "shop" }, {}],
  ["another client as its holder", { azp: "shop" }, {}],
  ["another issuer", { iss: `${issuer}/other` }, {}],
  ["a past expiry", { exp: 1 }, {}],
])("rejects an ID token with %s", async (_, claims, options) => {
  await expect(authenticate(await bearer(claims), options)).rejects.toMatchObject({ code: "Unauthenticated" });
});

it("rejects an ID token that the provider did not sign", async () => {
  const headers = await bearer({}, (await generateKeyPair("ES256")).privateKey);
  await expect(authenticate(headers, {})).rejects.toMatchObject({ details: { reason: "invalid-token" } });
});

it.each(["down", "renamed", "plain"])("keeps other credentials working if the provider is %s", async (variant) => {
  const { lines, logger } = recordLog();
  const iss = `${issuer}/${variant}`;
  const signIn = createOidcSignIn({ ...client, issuer: iss }, () => ({ subject: "app", actions: [] }), logger);
  await expect(signIn.access(new Headers(await bearer({ iss })))).rejects.toMatchObject({ code: "Unavailable" });
  expect(await signIn.access(new Headers({ authorization: "Bearer token" }))).toMatchObject({ subject: "app" });
  expect(await signIn.consoleSettings()).toEqual({ error: expect.any(String) });
  expect(lines[0]).toMatchObject({ issuer: iss });
});

it("logs changes with their author and outcome, and rejects callers who have not signed in", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs, saver, enforcer } = await startCluster(stack);
  const { lines, logger } = recordLog();
  const coordinator = { runs, saver, enforcer, ports: { ...systemPorts, logger } };
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator, oidc: client });
  stack.defer(() => server.close());
  const send = async (sub: string, method: string, path: string, body?: object) => {
    const headers = {
      ...(await bearer({ sub, roles: ["agentmatic:read", "agentmatic:run"] })),
      "content-type": "application/json",
    };
    return await fetch(`http://127.0.0.1:${server.address.port}${path}`, {
      method,
      headers,
      body: JSON.stringify(body) ?? null,
    });
  };
  expect((await fetch(`http://127.0.0.1:${server.address.port}/runs`)).status).toBe(401);
  await send("ada", "POST", "/runs", { graph: "g", runId: "r", threadId: "t", input: { text: "confidential" } });
  await send("ada", "GET", "/runs/r/result");
  await send("bob", "GET", "/runs/r/result?on_disconnect=cancel");
  await send("bob", "DELETE", "/runs/none");
  expect(lines.filter((line) => "action" in line)).toEqual([
    { action: "submit", subject: "ada", runId: "r", threadId: "t", outcome: "ok" },
    { action: "cancelOnDisconnect", subject: "bob", runId: "r", outcome: "requested" },
    { action: "cancel", subject: "bob", runId: "none", outcome: "NotFound" },
  ]);
});

it("logs every operation that needs the run permission, and no other", async () => {
  const { lines, logger } = recordLog();
  const inner = interceptCalls({ unary: async () => undefined, async *stream() {} });
  const runs = logOperatorActions(inner, { subject: "ada" }, logger);
  const names = Object.keys(operations) as OperationName[];
  for (const name of names) await forward(runs, { name, operation: operations[name], request: {}, signal: undefined });
  expect(lines.map(({ action }) => action)).toEqual(names.filter((name) => operations[name].permission === "run"));
});

it("reads the settings from flags and the environment, and is off without them", () => {
  expect(oidcFrom({}, { AGENTMATIC_OIDC_ISSUER: "", AGENTMATIC_OIDC_ROLES: "" })).toBeUndefined();
  const env = {
    AGENTMATIC_OIDC_ISSUER: issuer,
    AGENTMATIC_OIDC_CLIENT_ID: "old",
    AGENTMATIC_OIDC_SCOPES: "email groups",
  };
  expect(oidcFrom({ oidcClientId: "console", oidcRoles: "EU staff=read+run, audit=read" }, env)).toEqual({
    ...client,
    scopes: ["email", "groups"],
    roles: { "EU staff": ["read", "run"], audit: ["read"] },
  });
});

it.each([
  [{ oidcIssuer: "" }, "--oidc-issuer"],
  [{ oidcClientId: "" }, "--oidc-client-id"],
  [{ jwtIssuer: issuer, jwtAudience: "console" }, "--oidc-client-id"],
  [{ oidcIssuer: "http://login.example" }, "oidc.issuer"],
  [{ oidcIssuer: "https://user:secret@login.example" }, "oidc.issuer"],
  [{ oidcClaims: "tenat=org" }, "oidc.claims.tenat"],
  [{ oidcClaims: "tenant=a,tenant=b" }, "--oidc-claims"],
  [{ oidcRoles: "support=read,run" }, "--oidc-roles"],
  [{ oidcRoles: "support=admin" }, "oidc.roles"],
])("rejects the flags %j", (flags, field) => {
  const error = expect.objectContaining({ code: "InvalidArgument", details: expect.objectContaining({ field }) });
  expect(() => oidcFrom({ oidcIssuer: issuer, oidcClientId: "console", ...flags }, {})).toThrow(error);
});

async function bearer(claims: JWTPayload, key: typeof privateKey = privateKey): Promise<Record<string, string>> {
  const defaults = { iss: issuer, aud: "console", sub: "u1", exp: Date.now() / 1000 + 600, roles: ["agentmatic:read"] };
  const token = await new SignJWT({ ...defaults, ...claims }).setProtectedHeader({ alg: "ES256" }).sign(key);
  return { authorization: `Bearer ${token}` };
}

async function authenticate(headers: Record<string, string>, options: Partial<OidcOptions>): Promise<unknown> {
  return await createOidcSignIn({ ...client, ...options }, requireSignIn, recordLog().logger).access(
    new Headers(headers),
  );
}

function recordLog(): { lines: Readonly<Record<string, unknown>>[]; logger: Logger } {
  const lines: Readonly<Record<string, unknown>>[] = [];
  return { lines, logger: { log: (_level, _message, fields = {}) => void lines.push(fields) } };
}
