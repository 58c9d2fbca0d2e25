/** Where a store lies, as said in a URL or in the environment. */
import { isIP } from "node:net";
import { invalid } from "../../src/errors.ts";
import { checkCredentials } from "../_shared/credentials.ts";

export interface Location {
  /** For the driver, without our own parameters; undefined: the driver takes the PG* variables. */
  readonly url: string | undefined;
  readonly schema?: string;
  readonly zone?: string;
  readonly region?: string;
  /** A pooler in transaction mode stands before the server. */
  readonly pooler?: boolean;
  /** What it says about TLS, by libpq's names. */
  readonly tls: Readonly<Record<string, string>>;
}

export interface Place {
  readonly host: string;
  readonly port: number;
}

const defaultPort = "5432";
const prefix = "agentmatic_";
const known: readonly string[] = ["schema", "zone", "region", "pooler"];
/** The driver would hand these on to the server, which does not know them; `tls.ts` does. */
const tlsNames: ReadonlySet<string> = new Set(["sslmode", "sslrootcert", "sslcert", "sslkey", "channel_binding"]);
const hostVariables = ["PGHOST", "PGDATABASE", "PGUSER"] as const;

/**
 * Takes `agentmatic_schema`, `agentmatic_zone`, `agentmatic_region`, `agentmatic_pooler` (or `pgbouncer`, as others call
 * it) and what is about TLS out of the URL's query, leaving the rest as it is. Throws `InvalidArgument`, whose message never repeats the URL: it may hold a password.
 */
export function parseUrl(url: string, field = "url"): Location {
  if (!/^postgres(ql)?:\/\/./.test(url)) {
    throw invalid(field, 'must look like "postgres://user:password@host:5432/database"');
  }
  checkCredentials(url, field);
  const [written = "", query = ""] = split(url, "?");
  // The driver decodes nothing in the name of a database, where an @ must be written as %40.
  const address = written.replace(/(?<=\/\/[^/]*\/.*)%40/g, "@");
  const ours: Record<string, string> = {};
  const tls: Record<string, string> = {};
  const rest: string[] = [];
  for (const part of query.split("&")) {
    const [given, value] = decodePair(part, field);
    const name = given === "pgbouncer" ? `${prefix}pooler` : given;
    if (tlsNames.has(name)) {
      tls[name] = value;
      continue;
    }
    if (!name.startsWith(prefix)) {
      // The server does not know libpq's keepalives; they are on in any case.
      if (part !== "" && !name.startsWith("keepalives")) rest.push(part);
      continue;
    }
    const key = name.slice(prefix.length);
    if (!known.includes(key))
      throw invalid(field, `does not know "${name}", only ${prefix}${known.join(`, ${prefix}`)}`);
    ours[key] = value;
  }
  const { pooler, ...place } = ours;
  if (pooler !== undefined && !["true", "false"].includes(pooler)) {
    throw invalid(field, `has ${prefix}pooler=${pooler}, which must be true or false`);
  }
  return {
    ...place,
    ...(pooler === undefined ? {} : { pooler: pooler === "true" }),
    tls,
    url: rest.length === 0 ? address : `${address}?${rest.join("&")}`,
  };
}

/**
 * `DATABASE_URL`; undefined where the driver's own PG* variables say it. Throws `InvalidArgument` where none is set.
 */
export function urlOf(env: Readonly<Record<string, string | undefined>>): string | undefined {
  const url = env.DATABASE_URL;
  if (url) parseUrl(url, "DATABASE_URL");
  else if (!hostVariables.some((name) => env[name])) {
    throw invalid("DATABASE_URL", `is not set, nor is one of ${hostVariables.join(", ")}`);
  }
  return url || undefined;
}

/** Without their ports. Throws as `placesOf`. */
export function hostsOf(url: string | undefined, env: Readonly<Record<string, string | undefined>>): readonly string[] {
  return placesOf(url, env).map(({ host }) => host);
}

/** A host without a port has that of the URL's first, as with the driver. Throws `InvalidArgument` for a port that is none. */
export function placesOf(url: string | undefined, env: Readonly<Record<string, string | undefined>>): readonly Place[] {
  const authority = url?.slice(url.indexOf("://") + 3).split(/[/?]/, 1)[0];
  const written = authority?.slice(authority.lastIndexOf("@") + 1);
  const pairs = (written || env.PGHOST || "localhost").split(/,|%2c/i).map((one) => {
    const [, host = one, port] = (isIP(one) === 0 && /^\[?(.*?)\]?(?::([^:\]]*))?$/.exec(one)) || [];
    return { host, port };
  });
  const usual = (written && pairs[0]!.port) || env.PGPORT || defaultPort;
  return pairs.map(({ host, port }) => {
    const number = Number.parseInt(port || usual, 10);
    if (number > 0 && number < 65_536) return { host, port: number };
    throw invalid(url === undefined ? "PGPORT" : "url", "has a port that is not a number from 1 to 65535");
  });
}

/** Throws `InvalidArgument` unless the name can stand in a statement: schemas cannot be parameters. */
export function checkSchema(schema: string): void {
  if (!/^[a-z_][a-z0-9_]{0,62}$/.test(schema) || schema.startsWith("pg_")) {
    throw invalid("schema", "must be 1 to 63 of a-z, 0-9 and _, begin with none of 0-9, and not with pg_");
  }
}

function decodePair(part: string, field: string): readonly [string, string] {
  const [name = "", value = ""] = split(part, "=");
  try {
    return [decodeURIComponent(name), decodeURIComponent(value.replaceAll("+", " "))];
  } catch {
    throw invalid(field, "has a % in its query that is not followed by two hexadecimal digits");
  }
}

function split(text: string, at: string): [string, string?] {
  const index = text.indexOf(at);
  return index < 0 ? [text] : [text.slice(0, index), text.slice(index + 1)];
}
