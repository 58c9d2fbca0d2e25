import type { MiddlewareHandler } from "hono";
import { type CorsOptions, createCorsPolicy } from "../../http/cors.ts";
import { checkCsrf } from "../../http/csrf.ts";
import { type LangGraphCors, originMatcher } from "./cors.ts";

/** The SDK sends these without a content type, so they look like forged requests. */
const bodylessPostRoute = /^\/threads\/[^/]+\/(copy|runs\/[^/]+\/cancel)$/;

/** Rejects cross-site POSTs that needed no preflight, except the SDK's own from an origin that CORS allows. */
export function csrfMiddleware(
  cors: LangGraphCors | undefined,
  origins: CorsOptions["origins"] = [],
): MiddlewareHandler {
  const policy = createCorsPolicy(origins);
  const matchOrigin = cors
    ? originMatcher(cors)
    : (origin: string) => policy("POST", new Headers({ origin })).headers["access-control-allow-origin"];
  const isAllowed = (headers: Headers) => {
    const match = matchOrigin(headers.get("origin") ?? "");
    // A wildcard does not cover the credentials that a browser attaches on its own.
    return match === "*" ? !headers.has("cookie") && !headers.has("authorization") : Boolean(match);
  };
  return ({ req }, next) => {
    if (!bodylessPostRoute.test(req.path) || !isAllowed(req.raw.headers)) checkCsrf(req.raw);
    return next();
  };
}
