/** CORS as configured by `http.cors` in langgraph.json. */
import { checkNames, invalid, type OptionNames } from "../../../errors.ts";
import type { CorsRules } from "../../http/cors.ts";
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

export function toCorsRules(options: LangGraphCors): CorsRules {
  const fields = new RequestFields(options, "cors");
  checkNames("cors.", options, optionNames);
  const unlessWildcard = (name: string) => (fields.strings(name)?.includes("*") ? undefined : fields.strings(name));
  const headers = unlessWildcard("allow_headers");
  const origins = fields.strings("allow_origins") ?? [];
  const pattern = compilePattern(fields.string("allow_origin_regex"));
  return {
    matchOrigin: (origin) =>
      origins.includes(origin) || pattern?.test(origin) ? origin : origins.find((name) => name === "*"),
    credentials: fields.boolean("allow_credentials") ?? false,
    methods: unlessWildcard("allow_methods"),
    headers: headers?.length ? [...headers, "content-type", "last-event-id"] : undefined,
    exposed: fields.strings("expose_headers"),
    maxAgeSeconds: fields.integer("max_age") ?? 600,
  };
}

function compilePattern(source: string | undefined): RegExp | undefined {
  try {
    return source ? new RegExp(`^(?:${source})$`) : undefined;
  } catch {
    throw invalid("cors.allow_origin_regex", `${JSON.stringify(source)} is not a regular expression`);
  }
}
