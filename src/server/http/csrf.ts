/**
 * Protects against cross-site request forgery. Browsers preflight cross-site requests that carry JSON or a token, but
 * send forms and plain text directly, even to localhost.
 */
import { AgentmaticError } from "../../errors.ts";

/** The part of a request that guards read, which node:http can supply without building a `Request`. */
export interface RequestHead {
  readonly method: string;
  readonly url: string;
  readonly headers: Pick<Headers, "get">;
}

/** Content types that need no preflight (https://fetch.spec.whatwg.org/#cors-safelisted-request-header). */
const safelistedContentTypes: ReadonlySet<string> = new Set([
  "",
  "text/plain",
  "application/x-www-form-urlencoded",
  "multipart/form-data",
]);

/** Throws `PermissionDenied` for a cross-site POST that needed no preflight. */
export function checkCsrf({ method, headers, url }: RequestHead): void {
  if (method !== "POST" || hasExplicitCredentials(headers)) return;
  const [type = ""] = (headers.get("content-type") ?? "").split(";");
  if (!safelistedContentTypes.has(type.trim().toLowerCase()) || !isCrossSite(headers, url)) return;
  const text = "Cross-site request rejected. Send it with `content-type: application/json`.";
  throw new AgentmaticError("PermissionDenied", text);
}

/** A header that a script sets forces a preflight. Browsers attach these schemes on their own, like cookies. */
function hasExplicitCredentials(headers: RequestHead["headers"]): boolean {
  const authorization = headers.get("authorization");
  return authorization !== null && !/^(basic|digest|negotiate|ntlm) /i.test(authorization);
}

function isCrossSite(headers: RequestHead["headers"], url: string): boolean {
  const site = headers.get("sec-fetch-site");
  if (site !== null) return site !== "same-origin" && site !== "none";
  // Browsers omit `Sec-Fetch-Site` over plain HTTP, and older ones never send it.
  const origin = headers.get("origin");
  return origin !== null && URL.parse(origin)?.host !== URL.parse(url)?.host;
}
