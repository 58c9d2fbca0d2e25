/** Selects the request headers that a graph finds in `configurable`. */
import { checkNames } from "../../../errors.ts";
import { RequestFields } from "./request-fields.ts";

/** The `http.configurable_headers` of a langgraph.json. In a name, `*` matches any text. */
export interface ConfigurableHeaders {
  /** Default: none. */
  readonly includes?: readonly string[] | undefined;
  /** Takes precedence over `includes`. */
  readonly excludes?: readonly string[] | undefined;
}

/** The selected headers are stored with the run, so the server's own credentials are never among them. */
const credentials = ["*authorization", "x-api-key", "x-service-key", "x-tenant-id", "*agentmatic-*"];

export function createHeaderSelector(options: ConfigurableHeaders = {}): (headers: Headers) => Record<string, string> {
  const fields = new RequestFields(options, "configurableHeaders");
  checkNames("configurableHeaders.", options, { includes: true, excludes: true });
  const names = (fields.strings("includes") ?? []).map((name) => name.toLowerCase());
  if (names.length === 0) return () => ({});
  const includes = compilePatterns(names);
  const excludes = compilePatterns([
    ...credentials,
    ...(names.includes("cookie") ? [] : ["cookie"]),
    ...(fields.strings("excludes") ?? []),
  ]);
  return (headers) => Object.fromEntries([...headers].filter(([name]) => includes.test(name) && !excludes.test(name)));
}

function compilePatterns(patterns: readonly string[]): RegExp {
  const sources = patterns.map((pattern) => pattern.replace(/[^\w*]/g, "\\$&").replace(/\*+/g, ".*"));
  return new RegExp(`^(?:${sources.join("|")})$`, "i");
}
