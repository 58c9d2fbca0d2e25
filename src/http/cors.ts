/** Opt-in CORS (https://fetch.spec.whatwg.org/#http-cors-protocol), for fetch handlers and node:http servers alike. */
import { invalid } from "../errors.ts";

export interface CorsOptions {
  /**
   * Origins whose pages may call this server, such as `https://app.example`, or `*` for all. Browsers send cookies only
   * from listed origins. Default: same origin only.
   */
  readonly origins?: readonly string[] | "*" | undefined;
}

export type FetchHandler = (request: Request) => Promise<Response>;

export interface CorsDecision {
  /** A preflight carries no credentials, so it must be answered with status 204 before authentication. */
  readonly isPreflight: boolean;
  readonly headers: Readonly<Record<string, string>>;
}

type RequestHeaders = Pick<Headers, "get">;

export type CorsPolicy = (method: string, headers: RequestHeaders) => CorsDecision;

export const exposedHeaders: string = [
  "location",
  "content-location",
  "retry-after",
  "x-pagination-next",
  "grpc-status",
  "grpc-message",
  "grpc-status-details-bin",
  "agentmatic-retry-after-ms",
  "agentmatic-error-details",
].join(",");

/** Throws `InvalidArgument` unless `origins` is `*` or a list of origins. */
export function createCorsPolicy(origins: NonNullable<CorsOptions["origins"]>): CorsPolicy {
  if (origins !== "*" && !Array.isArray(origins)) throw invalid("origins", 'must be a list of origins, or "*"');
  const allowed = new Set([origins].flat().map(parseOrigin));
  return (method, request) => {
    const origin = request.get("origin");
    const isPreflight = method === "OPTIONS" && request.get("access-control-request-method") !== null;
    const isListed = origin !== null && allowed.has(origin);
    if (!isListed && !allowed.has("*")) return { isPreflight, headers: { vary: "origin" } };
    const headers = {
      vary: "origin",
      "access-control-allow-origin": isListed ? origin : "*",
      ...(isListed && { "access-control-allow-credentials": "true" }),
      ...(isPreflight ? preflightHeaders(request) : { "access-control-expose-headers": exposedHeaders }),
    };
    return { isPreflight, headers };
  };
}

/** Answers preflight requests and adds CORS headers to the handler's responses. Does nothing without `origins`. */
export function withCors(origins: CorsOptions["origins"], handler: FetchHandler): FetchHandler {
  if (origins === undefined) return handler;
  const policy = createCorsPolicy(origins);
  return async (request) => {
    const { isPreflight, headers } = policy(request.method, request.headers);
    const response = isPreflight ? new Response(null, { status: 204 }) : await handler(request);
    for (const [name, value] of Object.entries(headers)) response.headers.append(name, value);
    return response;
  };
}

function preflightHeaders(request: RequestHeaders): Record<string, string> {
  return {
    "access-control-allow-methods": "GET,HEAD,POST,PUT,PATCH,DELETE",
    "access-control-allow-headers": request.get("access-control-request-headers") ?? "content-type",
    "access-control-max-age": "3600",
  };
}

/** Returns an origin as browsers send it, without a trailing slash or default port. Undefined if it is not an origin. */
export function normalizeOrigin(text: string): string | undefined {
  const url = URL.parse(text);
  return url?.host && !url.host.includes("*") && url.pathname.length <= 1 ? `${url.protocol}//${url.host}` : undefined;
}

function parseOrigin(text: string): string {
  const origin = text === "*" ? text : normalizeOrigin(text);
  if (origin) return origin;
  throw invalid("origins", `${JSON.stringify(text)} is not an origin. Write it like "https://app.example:8443".`);
}
