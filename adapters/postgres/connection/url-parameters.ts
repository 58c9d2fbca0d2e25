/**
 * Classifies the query parameters of a Postgres URL. The driver sends every parameter that it does not know to the server as a
 * setting, and the server rejects those that were meant for libpq, an ORM or a vendor's tools.
 */
import { invalid } from "../../../src/errors.ts";

export interface UrlParameters {
  /** Decoded parameters that this package interprets. */
  readonly known: Readonly<Record<string, string>>;
  /** Still encoded `name=value` pairs for the driver and the server. */
  readonly forwarded: readonly string[];
}

const saverParameters = ["agentmatic_schema", "agentmatic_zone", "agentmatic_region", "agentmatic_pooler"];

const interpreted: ReadonlySet<string> = new Set([
  ...saverParameters,
  ...["host", "port", "user", "password", "dbname"],
  ...["sslmode", "sslrootcert", "sslcert", "sslkey", "channel_binding", "sslaccept"],
  ...["pgbouncer", "pool_mode", "supa", "workaround", "connection_limit"],
]);

/** Settings of other clients. `schema` is where an ORM keeps its own tables; its migrations would drop ours. */
const ignored: ReadonlySet<string> = new Set([
  // Prisma
  ...["schema", "pool_timeout", "socket_timeout", "statement_cache_size"],
  ...["max_connection_lifetime", "max_idle_connection_lifetime"],
  // libpq and node-postgres
  ...["keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "fallback_application_name"],
  ...["gssencmode", "load_balance_hosts", "sslcompression", "sslsni", "uselibpqcompat", "query_timeout"],
  // Rails, Ecto, Doctrine, pgx and JDBC
  ...["pool", "encoding", "prepared_statements", "reconnect", "pool_size", "serverVersion", "charset"],
  ...["pool_max_conns", "pool_min_conns", "currentSchema", "prepareThreshold"],
]);

/** Ignoring these would weaken security, and forwarding them could put a secret in the server's log. */
const unsupported = /^(sslpassword|sslidentity|sslcrl|sslcrldir|require_auth|requirepeer)=|^gssencmode=require$/;

/** Throws `InvalidArgument`, naming `field` and the parameter but not its value. */
export function parseUrlParameters(query: string, field: string): UrlParameters {
  const known: Record<string, string> = {};
  const forwarded: string[] = [];
  for (const pair of query.split("&").filter((part) => part !== "")) {
    const [name = "", value = ""] = pair
      .split(/=(.*)/s, 2)
      .map((part) => percentDecode(part.replaceAll("+", " "), field));
    if (unsupported.test(`${name}=${value}`)) {
      throw invalid(field, `the parameter "${name}" is not supported. Use sslmode, sslrootcert, sslcert and sslkey.`);
    }
    if (interpreted.has(name)) known[name] = value;
    else if (name.startsWith("agentmatic_"))
      throw invalid(field, `has the unknown parameter "${name}". Use one of ${saverParameters.join(", ")}.`);
    else if (!ignored.has(name)) forwarded.push(pair);
  }
  return { known, forwarded };
}

export function percentDecode(text: string, field: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw invalid(field, "has a % that is not followed by two hexadecimal digits. Write a literal % as %25.");
  }
}
