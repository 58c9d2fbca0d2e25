/** Reads Redis connection settings from a URL or from environment variables. */
import { invalid } from "../../../src/errors.ts";
import { rejectUnescapedCredentials } from "../../host/config/reject-unescaped-credentials.ts";
import { unquote } from "../../host/config/unquote-setting.ts";
import { sentinelAdvice } from "./errors.ts";

export interface RedisConfig {
  /** The URL without `agentmatic_*` parameters or the REST token. */
  readonly url: string;
  /** The REST token, or undefined for TCP. */
  readonly token?: string;
  readonly prefix?: string;
  readonly zone?: string;
  readonly region?: string;
  readonly cluster?: boolean;
  readonly durability?: string;
}

const parameterPrefix = "agentmatic_";
const knownParameters: readonly string[] = ["prefix", "zone", "region", "cluster", "durability"];
const expectedFormat =
  'must look like "redis://user:password@host:6379", "rediss://…" (TLS) or "upstash+https://:token@name.upstash.io"';

/**
 * Parses a URL and extracts its `agentmatic_*` query parameters. Throws `InvalidArgument` without quoting the URL,
 * which may contain a password.
 */
export function parseUrl(setting: string, field = "url"): RedisConfig {
  const given = unquote(setting);
  if (/^[\w+-]*sentinel[\w+-]*:\/\//i.test(given)) throw invalid(field, sentinelAdvice);
  const url = URL.canParse(given) ? new URL(given) : undefined;
  if (!url || !/^(rediss?|upstash\+https?):\/\/./.test(given) || url.hostname === "")
    throw invalid(field, expectedFormat);
  rejectUnescapedCredentials(given, field);
  const [user, password] = [decode(url.username, field), decode(url.password, field)];
  // node-redis would ignore this parameter and silently use database 0.
  if (url.searchParams.has("db"))
    throw invalid(
      field,
      'does not support the "db" parameter; put the number in the path, as in "redis://host:6379/3"',
    );
  const found: Record<string, string> = {};
  for (const [name, value] of [...url.searchParams]) {
    if (!name.startsWith(parameterPrefix)) continue;
    const key = name.slice(parameterPrefix.length);
    if (!knownParameters.includes(key))
      throw invalid(
        field,
        `has unknown parameter "${name}"; expected one of ${parameterPrefix}${knownParameters.join(`, ${parameterPrefix}`)}`,
      );
    found[key] = value;
    url.searchParams.delete(name);
  }
  const { cluster, ...rest } = found;
  const location = { ...rest, ...(cluster === undefined ? {} : { cluster: cluster === "true" }) };
  if (!given.startsWith("upstash+")) return { ...location, url: url.href };
  const token = password || user;
  if (token === "") throw invalid(field, `has no token; ${expectedFormat}`);
  return { ...location, url: restUrl(given, url), token };
}

/** Decodes a credential before node-redis does, because its error would quote the value. */
function decode(part: string, field: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    throw invalid(field, "has a % in its user or password that is not followed by two hexadecimal digits");
  }
}

/** Rebuilds the URL, because `URL.protocol` cannot be changed from a custom scheme to a standard one. */
function restUrl(given: string, { host, pathname }: URL): string {
  const scheme = given.startsWith("upstash+https") ? "https" : "http";
  return `${scheme}://${host}${pathname === "/" ? "" : pathname}`;
}

/**
 * Reads `UPSTASH_REDIS_REST_URL` and `UPSTASH_REDIS_REST_TOKEN`, falling back to `REDIS_URL`. Throws `InvalidArgument`.
 */
export function fromEnvironment(env: Readonly<Record<string, string | undefined>>): RedisConfig {
  const rest = unquote(env.UPSTASH_REDIS_REST_URL ?? "");
  const token = unquote(env.UPSTASH_REDIS_REST_TOKEN ?? "");
  const tcp = env.REDIS_URL;
  if (rest) {
    if (!token) throw invalid("UPSTASH_REDIS_REST_TOKEN", "is not set, although UPSTASH_REDIS_REST_URL is");
    if (!/^https?:\/\/./.test(rest)) throw invalid("UPSTASH_REDIS_REST_URL", 'must begin with "https://"');
    return { url: rest, token };
  }
  if (tcp) return parseUrl(tcp, "REDIS_URL");
  throw invalid("REDIS_URL", "is not set; set it, or both UPSTASH_REDIS_REST_URL and UPSTASH_REDIS_REST_TOKEN");
}

/** Throws `InvalidArgument` for an unsafe prefix. Braces, for example, would override the keys' hash tags. */
export function checkPrefix(prefix: string): void {
  if (!/^[A-Za-z0-9._:-]{1,64}$/.test(prefix)) {
    throw invalid("prefix", `must be 1 to 64 characters from A-Z, a-z, 0-9, '.', '_', ':' and '-', got "${prefix}"`);
  }
}
