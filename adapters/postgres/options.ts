/** Options of `PostgresSaver` and their validation. */

import { invalid, type OptionNames } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import { checkZoneName } from "../../src/run/ids.ts";
import { parseRegion } from "../../src/storage/checkpoint/store-identity-region.ts";

/** Options for `PostgresSaver`. */
export interface PostgresSaverOptions {
  /**
   * The connection URL, such as `postgres://user:password@host:5432/database`. It may list several hosts
   * (`a:5432,b:5432`) and accepts libpq's `sslmode`, `sslrootcert`, `sslcert` and `sslkey`. The parameters
   * `agentmatic_schema`, `agentmatic_zone`, `agentmatic_region` and `agentmatic_pooler` provide defaults for the
   * matching options. Without `url` or `sql`, the PG* variables are used.
   */
  url?: string;
  /**
   * A pool from version 3 or 4 of the `postgres` package, whose settings the saver uses instead of `url`. You configure and close it. Set
   * its `statement_timeout` and `idle_in_transaction_session_timeout` below the heartbeat timeout.
   */
  sql?: PostgresPool;
  /**
   * Runs statements on the connections of `sql` itself. A faulty query elsewhere on that pool can then give the saver a
   * wrong result and lose an acknowledged write (docs/operations/stores.md). It needs version 3. Defaults to false.
   */
  shareConnections?: boolean;
  /** The schema that holds the tables. Defaults to `agentmatic`. */
  schema?: string;
  /**
   * The maximum pool size, plus one connection each for LISTEN, large reads and deleting large threads. Defaults to 6, or to 3
   * if the cluster already uses a fifth of the server's connections. On Cloudflare Workers it defaults to 2, without LISTEN.
   */
  connections?: number;
  /** The maximum number of concurrent commit statements. Defaults to 4, or `connections - 1` if that is lower. */
  commitConcurrency?: number;
  /** The store's residency zone. Like `region`, it is recorded by `setup()` and verified at every start. */
  zone?: string;
  /** The store's region, such as `eu-west-1`, for residency rules. */
  region?: string;
  /**
   * Whether a transaction-mode pooler such as PgBouncer is in front of the server. It disables LISTEN and session settings, and
   * changes the defaults of `prepare` and `statementTimeoutMs`. Default: true if the URL says so, or if the first connection's
   * session settings are rejected or dropped.
   */
  pooler?: boolean;
  /**
   * Whether to use prepared statements, which save a round trip. PgBouncer supports them from 1.21 with
   * `max_prepared_statements`. Defaults to true, or false with `pooler`.
   */
  prepare?: boolean;
  /**
   * The server-side statement timeout. Defaults to 2,000, below the 3,000 ms heartbeat timeout. With `pooler` it
   * defaults to 0, so set `statement_timeout` on the role instead. With 0, the client waits indefinitely, or 10 s
   * behind a pooler. A read of more than 1 MiB gets this time for each MiB, or 2,000 ms if it is 0.
   */
  statementTimeoutMs?: number;
  /** For tests only: accepts writes without checking their fence or expected head. */
  unsafeWithoutFence?: boolean;
  /** Replaces runtime services such as the clock, mainly in tests. */
  ports?: Ports;
}

export const optionNames: OptionNames<PostgresSaverOptions> = {
  url: true,
  sql: true,
  shareConnections: true,
  schema: true,
  connections: true,
  commitConcurrency: true,
  zone: true,
  region: true,
  pooler: true,
  prepare: true,
  statementTimeoutMs: true,
  unsafeWithoutFence: true,
  ports: true,
};

/** What `postgres()` returns. The driver's own type differs between its copies, so an application's pool would not match it. */
interface PostgresPool {
  readonly options: { readonly host: readonly string[]; readonly port: readonly number[] };
}

/** Throws `InvalidArgument` for an invalid option. */
export function checkOptions(options: ResolvedOptions): void {
  const { schema, connections, zone = "", region = "", statementTimeoutMs = 0 } = options;
  if (options.url !== undefined && options.sql) throw invalid("sql", "cannot be given together with url");
  if (options.sql && !options.sql.options)
    throw invalid("sql", "must be a pool, not a reserved connection or transaction");
  if (options.shareConnections && !options.sql) throw invalid("shareConnections", "requires the sql option");
  // Version 4, which added `stats`, has none of the internals on which the saver's queries rely.
  if (options.shareConnections && "stats" in options.sql!)
    throw invalid(
      "shareConnections",
      "does not work with postgres 4. Remove it, and the saver opens its own connections",
    );
  checkSchema(schema);
  if (!Number.isInteger(connections) || connections < 1)
    throw invalid("connections", `must be a positive integer, got ${connections}`);
  const { commitConcurrency = 1 } = options;
  if (!Number.isInteger(commitConcurrency) || commitConcurrency < 1)
    throw invalid("commitConcurrency", `must be a positive integer, got ${commitConcurrency}`);
  if (!Number.isInteger(statementTimeoutMs) || statementTimeoutMs < 0) {
    throw invalid("statementTimeoutMs", `must be a non-negative integer, got ${statementTimeoutMs}`);
  }
  if (zone !== "") checkZoneName("zone", zone);
  if (region !== "") parseRegion(region);
}

/** The options after applying URL parameters and defaults. */
interface ResolvedOptions
  extends Pick<PostgresSaverOptions, "url" | "sql" | "shareConnections" | "statementTimeoutMs"> {
  readonly schema: string;
  readonly connections: number;
  readonly commitConcurrency?: number;
  readonly zone: string | undefined;
  readonly region: string | undefined;
}

/** Throws `InvalidArgument` unless the name is safe to embed in SQL, since a schema cannot be a parameter. */
function checkSchema(schema: string): void {
  if (!/^[a-z_][a-z0-9_]{0,62}$/.test(schema) || schema.startsWith("pg_")) {
    throw invalid(
      "schema",
      `must be 1 to 63 lowercase letters, digits or underscores, and must not start with a digit or pg_, got "${schema}"`,
    );
  }
}
