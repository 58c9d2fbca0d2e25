import { AgentmaticError, invalid } from "../../errors.ts";
import { copyRequest } from "./copy-request.ts";
import type { FetchHandler } from "./cors.ts";
import { toErrorResponse } from "./error-response.ts";

/**
 * Removes a path prefix before the handler sees the request. Paths outside the prefix get status 404.
 *
 * @throws `InvalidArgument` if `basePath` is not a literal path.
 */
export function withBasePath(basePath: string | undefined, handler: FetchHandler): FetchHandler {
  const prefix = parseBasePath(basePath ?? "");
  if (prefix === "") return handler;
  return async (request) => {
    const url = new URL(request.url);
    if (!`${url.pathname}/`.startsWith(`${prefix}/`)) {
      const text = `${url.pathname} is outside the basePath ${prefix}. Omit basePath if your framework removes the prefix.`;
      return toErrorResponse(new AgentmaticError("NotFound", text));
    }
    url.pathname = url.pathname.slice(prefix.length);
    return await handler(copyRequest(request, { url: url.href }));
  };
}

/** Returns "", or a prefix that begins with a slash and ends without one. Throws `InvalidArgument`. */
export function parseBasePath(basePath: string): string {
  if (typeof basePath !== "string" || /[?#*:]/.test(basePath))
    throw invalid("basePath", `must be a literal path such as "/api/agents", got ${JSON.stringify(basePath)}`);
  const segments = basePath.split("/").filter((segment) => segment !== "");
  return segments.length === 0 ? "" : new URL(segments.join("/"), "http://localhost").pathname;
}
