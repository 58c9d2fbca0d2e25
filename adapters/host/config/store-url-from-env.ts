/** Finds the store in the environment, the same way for workers and applications. */
import { unquote } from "./unquote-setting.ts";

/** Returns the store URL from AGENTMATIC_STORE, DATABASE_URL, the PG* variables or AGENTMATIC_SQLITE_PATH. */
export function storeUrlFromEnv(env: Readonly<Record<string, string | undefined>>): string | undefined {
  const url = env.AGENTMATIC_STORE || env.DATABASE_URL;
  if (url) return url;
  // A bare `postgres:` makes the driver use the PG* variables.
  if (env.PGHOST || env.PGDATABASE || env.PGUSER) return "postgres:";
  return env.AGENTMATIC_SQLITE_PATH ? sqliteUrl(unquote(env.AGENTMATIC_SQLITE_PATH)) : undefined;
}

function sqliteUrl(path: string): string {
  const encoded = encodeURIComponent(path).replaceAll("%2F", "/");
  return path.startsWith("/") ? `sqlite://${encoded}` : `sqlite:${encoded}`;
}
