import { parseBasePath } from "../../src/server/http/strip-base-path.ts";
import type { AppLifecycle } from "./app-lifecycle.ts";

/**
 * Returns a function that answers `/healthz` and `/readyz`, and returns undefined for other requests. Probes have no
 * credentials and use any host name, and the routes are often public, so the responses give no reasons.
 */
export function createProbes(
  lifecycle: AppLifecycle,
  basePath: string | undefined,
): (request: Request) => Promise<Response | undefined> {
  const prefix = parseBasePath(basePath ?? "");
  return async ({ method, url }) => {
    const path = method === "GET" || method === "HEAD" ? URL.parse(url)?.pathname : undefined;
    if (path !== `${prefix}/healthz` && path !== `${prefix}/readyz`) return undefined;
    const ok = path.endsWith("/healthz") || (await lifecycle.isReady());
    const headers = { "content-type": "application/json", "cache-control": "no-store" };
    return new Response(method === "HEAD" ? null : JSON.stringify({ ok }), { status: ok ? 200 : 503, headers });
  };
}
