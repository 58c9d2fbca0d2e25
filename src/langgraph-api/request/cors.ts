/** CORS as configured by `http.cors` in langgraph.json. */
import type { MiddlewareHandler } from "hono";
import { cors } from "hono/cors";
import { checkNames, invalid, type OptionNames } from "../../errors.ts";
import { RequestFields } from "./request-fields.ts";

export interface LangGraphCors {
  /** The allowed origins, or `*`. Default: none. */
  readonly allow_origins?: readonly string[] | undefined;
  /** A regular expression that must match the whole origin. */
  readonly allow_origin_regex?: string | undefined;
  /** The HTTP methods that other origins may use. Default: all. */
  readonly allow_methods?: readonly string[] | undefined;
  /** The request headers that other origins may send. Default: all. */
  readonly allow_headers?: readonly string[] | undefined;
  /** Allows cookies, except from origins that match only `*`. Default: false. */
  readonly allow_credentials?: boolean | undefined;
  /** Response headers that scripts may read, besides those that the SDK reads. */
  readonly expose_headers?: readonly string[] | undefined;
  /** How long a browser may cache a preflight response, in seconds. Default: 600. */
  readonly max_age?: number | undefined;
}

const optionNames: OptionNames<LangGraphCors> = {
  allow_origins: true,
  allow_origin_regex: true,
  allow_methods: true,
  allow_headers: true,
  allow_credentials: true,
  expose_headers: true,
  max_age: true,
};

export function corsMiddleware(options: LangGraphCors): MiddlewareHandler {
  const fields = new RequestFields(options, "cors");
  checkNames("cors.", options, optionNames);
  const unlessWildcard = (name: string) => (fields.strings(name)?.includes("*") ? undefined : fields.strings(name));
  const headers = unlessWildcard("allow_headers");
  return cors({
    origin: originMatcher(options),
    allowMethods: unlessWildcard("allow_methods") ?? ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"],
    allowHeaders: headers?.length ? [...headers, "content-type", "last-event-id"] : [],
    credentials: fields.boolean("allow_credentials") ?? false,
    exposeHeaders: [
      "location",
      "content-location",
      "retry-after",
      "x-pagination-next",
      ...(fields.strings("expose_headers") ?? []),
    ],
    maxAge: fields.integer("max_age") ?? 600,
  });
}

/** Returns a function from a request's origin to its `Access-Control-Allow-Origin` header. */
export function originMatcher(options: LangGraphCors): (origin: string) => string | undefined {
  const fields = new RequestFields(options, "cors");
  const origins = fields.strings("allow_origins") ?? [];
  const pattern = compilePattern(fields.string("allow_origin_regex"));
  return (origin) =>
    origins.includes(origin) || pattern?.test(origin) ? origin : origins.find((name) => name === "*");
}

function compilePattern(source: string | undefined): RegExp | undefined {
  try {
    return source ? new RegExp(`^(?:${source})$`) : undefined;
  } catch {
    throw invalid("cors.allow_origin_regex", `${JSON.stringify(source)} is not a regular expression`);
  }
}
