/** Sign-in and sign-out in Chromium, against mocks that enforce each vendor's documented rules. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { exportJWK, generateKeyPair, SignJWT } from "jose";
import { expect, it } from "vitest";
import { ClusterConfig, serveRuns } from "../../../adapters/cluster/mod.ts";
import { buildConsole } from "../../../scripts/build-console.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { silentLogger } from "../../../src/ports.ts";
import { openBrowser } from "../../support/browser.ts";
import { refusingAddress } from "../../support/network/unreachable.ts";
import { ConsolePage, desktop } from "./console-page.ts";

const roles = ["agentmatic:read"];
const vendors = [
  { name: "Entra ID", path: "/00000000-0000-4000-8000-000000000001/v2.0", claims: { roles }, rolesClaim: "roles" },
  { name: "Okta", path: "/oauth2/default", claims: { groups: roles }, rolesClaim: "groups", needsHint: true },
  { name: "Okta's org server", path: "", claims: { groups: roles }, rolesClaim: "groups", needsHint: true },
  {
    name: "Auth0",
    path: "/",
    claims: { "https://shop.example/roles": roles },
    rolesClaim: "https://shop.example/roles",
  },
  { name: "Keycloak", path: "/realms/staff", claims: { realm_access: { roles } }, rolesClaim: "realm_access.roles" },
];

it("signs in and out at each vendor", { timeout: 300_000 }, async () => {
  expect(await buildConsole()).toMatchObject({ ok: true });
  await using stack = new AsyncDisposableStack();
  const browser = stack.adopt(await openBrowser(), (opened) => opened.close());
  const config = new ClusterConfig({
    topology: "coordinator-worker",
    workers: [refusingAddress],
    logger: silentLogger,
  });
  stack.defer(() => config.close());
  const coordinator = config.coordinator(new MemorySaver());
  for (const vendor of vendors) {
    const { issuer, requests } = await startMock(vendor, stack);
    const oidc = { issuer, clientId: "console", claims: { roles: vendor.rolesClaim } };
    const server = await serveRuns({ listen: "127.0.0.1:0", coordinator, console: true, oidc });
    stack.defer(() => server.close());
    const page = await browser.newPage({ viewport: desktop });
    const ui = new ConsolePage(page, `http://127.0.0.1:${server.address.port}/console`);
    await ui.open("runs");
    await ui.press("Continue with single sign-on", "Sign out");
    await expect.poll(() => requests.logout).toBeDefined();
    await ui.see("single sign-on");

    expect(requests.authorize?.prompt, vendor.name).toBe(vendor.name === "Entra ID" ? undefined : "consent");
    expect(requests.logout?.id_token_hint, vendor.name).toBe(vendor.needsHint && requests.token?.issued);
    expect(ui.requests.filter((url) => url.includes(requests.token!.issued!))).toEqual([]);
    expect(ui.errors).toEqual([]);
  }
});

/** `requests` has the parameters of the last request to each endpoint. */
async function startMock({ path, claims, needsHint }: (typeof vendors)[number], stack: AsyncDisposableStack) {
  const { privateKey, publicKey } = await generateKeyPair("RS256");
  const requests: Record<string, Record<string, string>> = {};
  const server = createServer(async (request, response) => {
    const { pathname, searchParams } = new URL(request.url!, origin);
    const given = Object.fromEntries([...searchParams, ...new URLSearchParams(await text(request))]);
    const endpoint = pathname.split("/").at(-1)!;
    requests[endpoint] = given;
    const redirect = (location: string) => response.writeHead(302, { location }).end();
    const headers = { "content-type": "application/json", "access-control-allow-origin": "*" };
    const send = (json: object) => response.writeHead(200, headers).end(JSON.stringify(json));
    if (endpoint === "authorize") return redirect(`${given.redirect_uri}?code=1&state=${given.state}`);
    if (endpoint === "logout") return redirect(given.post_logout_redirect_uri!);
    if (endpoint === "keys") return send({ keys: [await exportJWK(publicKey)] });
    if (endpoint === "token") {
      const token = new SignJWT({ ...claims, iss: issuer, aud: "console", sub: "1", nonce: requests.authorize?.nonce });
      given.issued = await token
        .setProtectedHeader({ alg: "RS256" })
        .setIssuedAt()
        .setExpirationTime("1h")
        .sign(privateKey);
      return send({ token_type: "Bearer", access_token: "opaque", id_token: given.issued });
    }
    return send({
      issuer,
      authorization_endpoint: `${origin}/authorize`,
      token_endpoint: `${origin}/token`,
      jwks_uri: `${origin}/keys`,
      end_session_endpoint: needsHint ? `${origin}${path || "/oauth2"}/v1/logout` : `${origin}/logout`,
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  stack.defer(() => void server.close().closeAllConnections());
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const issuer = origin + path;
  return { issuer, requests };
}
