/** Finds the store in the environment, the same way for workers and applications. */
import { resolve } from "node:path";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Env } from "./environment.ts";
import { unquote } from "./unquote-setting.ts";

/** Includes misspellings, which must fail when they are opened instead of sending the runs to another store. */
const storeLikeScheme = /^(jdbc:)?(pos|pg|psql)|^(redis|upstash|s3|memory:|sqlite:|[\w+]*sentinel)/i;
const databaseUrl = /^([a-z][\w+.-]*:\/\/|file:|jdbc:)/i;
const databaseFile = /^(:memory:|[^\s:=$]+\.(db|sqlite3?))$/i;

/**
 * Returns the store URL from AGENTMATIC_STORE, DATABASE_URL, the PG* variables or AGENTMATIC_SQLITE_PATH. A DATABASE_URL
 * for another kind of database, such as MySQL, belongs to the application and is skipped with a call to `warn`.
 */
export function storeUrlFromEnv(env: Env, warn?: (message: string) => void): string | undefined {
  if (env.AGENTMATIC_STORE) return env.AGENTMATIC_STORE;
  if (env.DATABASE_URL) {
    if (!isOtherDatabase(unquote(env.DATABASE_URL))) return env.DATABASE_URL;
    warn?.("ignoring DATABASE_URL because it names an unsupported database; choose the store with AGENTMATIC_STORE");
  }
  // A bare `postgres:` makes the driver use the PG* variables.
  if (env.PGHOST || env.PGDATABASE || env.PGUSER) return "postgres:";
  return env.AGENTMATIC_SQLITE_PATH ? sqliteUrl(unquote(env.AGENTMATIC_SQLITE_PATH)) : undefined;
}

/** Call this before using `file` because no store is configured. Throws `FailedPrecondition` in production. */
export function checkDefaultStoreAllowed(env: Env, file: string): void {
  if (env.NODE_ENV !== "production") return;
  const text = `No store is configured. In production, runs are not stored in a file by default, because other replicas cannot see it and a new container does not have it. Set AGENTMATIC_STORE to the URL of Postgres, Redis or S3. On a single host with a persistent disk, set AGENTMATIC_SQLITE_PATH=${resolve(file)}`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { field: "store" } });
}

/** Returns the variable that holds a store's URL, for error messages. */
export function findStoreVariable(url: string, env: Env): string | undefined {
  return ["AGENTMATIC_STORE", "DATABASE_URL"].find((name) => env[name] === url);
}

function isOtherDatabase(url: string): boolean {
  return databaseFile.test(url) || (databaseUrl.test(url) && !storeLikeScheme.test(url));
}

export function sqliteUrl(path: string): string {
  const encoded = encodeURIComponent(path).replaceAll("%2F", "/");
  return path.startsWith("/") ? `sqlite://${encoded}` : `sqlite:${encoded}`;
}
