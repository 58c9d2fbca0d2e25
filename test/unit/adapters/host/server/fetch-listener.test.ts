import { expect, it } from "vitest";
import { createFetchListener } from "../../../../../adapters/host/server/fetch-listener.ts";
import { withHttpGuard } from "../../../../../src/server/http/http-guard.ts";
import { withBasePath } from "../../../../../src/server/http/strip-base-path.ts";

const echo = async (request: Request) => new Response(`${request.url} ${await request.text()}`);

it("leaves the global Request and Response alone", () => {
  const before = [Request, Response];
  createFetchListener(echo);
  expect([Request, Response]).toEqual(before);
});

it.each(["/api/v1", "api/v1/"])("removes the basePath %s at a segment boundary", async (basePath) => {
  const post = (path: string) =>
    withBasePath(basePath, echo)(new Request(`http://host${path}`, { method: "POST", body: "body" }));
  expect(await (await post("/api/v1/threads/a%2Fb?limit=1")).text()).toBe("http://host/threads/a%2Fb?limit=1 body");
  expect((await post("/api/v10/runs")).status).toBe(404);
});

it.each([
  [undefined, null, null],
  [["https://other.example"], null, null],
  [["https://APP.example:443/"], "https://app.example", "true"],
  ["*", "*", null],
] as const)("with origins %j, allows the origin %s", async (origins, allowed, credentials) => {
  const { headers } = await withHttpGuard(
    { origins },
    echo,
  )(new Request("http://host", { headers: { origin: "https://app.example" } }));
  expect(headers.get("access-control-allow-origin")).toBe(allowed);
  expect(headers.get("access-control-allow-credentials")).toBe(credentials);
});

it.each(["localhost:3000", "https://*.example", "https://app.example/chat", "null"])(
  "rejects the origin %s",
  (origin) => {
    expect(() => withHttpGuard({ origins: [origin] }, echo)).toThrow(
      expect.objectContaining({ details: { field: "origins" } }),
    );
  },
);

it("a fetch handler that is mounted in Express without toNodeHandler throws at once", () => {
  const handler = withHttpGuard({}, async () => new Response());
  expect(() => handler({ headers: {} } as Request)).toThrow(expect.objectContaining({ code: "InvalidArgument" }));
});
