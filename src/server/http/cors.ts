/** Opt-in CORS (https://fetch.spec.whatwg.org/#http-cors-protocol), for fetch handlers and node:http servers alike. */
import { invalid } from "../../errors.ts";

export interface CorsOptions {
  /**
   * Origins whose pages may call this server, such as `https://app.example`, or `*` for all. Browsers send cookies only
   * from listed origins. Default: same origin only.
   */
  readonly origins?: readonly string[] | "*" | undefined;
}

export type FetchHandler = (request: Request) => Promise<Response>;

export interface CorsRules {
  /** Returns the `Access-Control-Allow-Origin` for an origin: itself, `*`, or undefined if it is not allowed. */
  readonly matchOrigin: (origin: string) => string | undefined;
  /** Allows cookies, except from origins that match only `*`. */
  readonly credentials: boolean;
  /** Default: all that the APIs use. */
  readonly methods?: readonly string[] | undefined;
  /** The request headers that pages may send. Default: all. */
  readonly headers?: readonly string[] | undefined;
  /** Response headers that pages may read, besides those of the APIs. */
  readonly exposed?: readonly string[] | undefined;
  readonly maxAgeSeconds: number;
}

const apiHeaders = [
  "location",
  "content-location",
  "retry-after",
  "x-pagination-next",
  "grpc-status",
  "grpc-message",
  "grpc-status-details-bin",
  "agentmatic-retry-after-ms",
  "agentmatic-error-details",
];

/** Throws `InvalidArgument` unless `origins` is `*` or a list of origins. */
export function rulesForOrigins(origins: NonNullable<CorsOptions["origins"]>): CorsRules {
  if (origins !== "*" && !Array.isArray(origins)) throw invalid("origins", 'must be a list of origins, or "*"');
  const allowed = new Set([origins].flat().map(parseOrigin));
  const matchOrigin = (origin: string) => [origin, "*"].find((name) => allowed.has(name));
  return { matchOrigin, credentials: true, maxAgeSeconds: 3_600 };
}

/** Returns the CORS headers of the response to a request. */
export function corsHeaders(
  rules: CorsRules,
  request: Pick<Headers, "get">,
  isPreflight: boolean,
): Record<string, string> {
  const origin = rules.matchOrigin(request.get("origin") ?? "");
  if (!origin) return { vary: "origin" };
  const common = {
    vary: "origin",
    "access-control-allow-origin": origin,
    ...(rules.credentials && origin !== "*" && { "access-control-allow-credentials": "true" }),
  };
  if (!isPreflight)
    return { ...common, "access-control-expose-headers": apiHeaders.concat(rules.exposed ?? []).join() };
  return {
    ...common,
    "access-control-allow-methods": rules.methods?.join() ?? "GET,HEAD,POST,PUT,PATCH,DELETE",
    "access-control-allow-headers":
      rules.headers?.join() ?? request.get("access-control-request-headers") ?? "content-type",
    "access-control-max-age": String(rules.maxAgeSeconds),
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
