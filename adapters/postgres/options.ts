/** What the Postgres saver may be told, and which of it is refused. */
import type { Sql } from "postgres";
import { invalid, type OptionNames } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import { checkSchema } from "./location.ts";

export interface PostgresSaverOptions {
  /**
   * `postgres://user:password@host:5432/database`, with `agentmatic_schema`, `agentmatic_zone`, `agentmatic_region` and
   * `agentmatic_pooler` in its query where the options below do not say, and libpq's `sslmode`, `sslrootcert`, `sslcert` and
   * `sslkey`; several hosts as in `postgres://a:5432,b:5432/database?target_session_attrs=read-write`. Without it and without `sql`: the driver's PG* variables.
   */
  url?: string;
  /**
   * A pool of the `postgres` package instead, with whose settings the saver connects. It stays the caller's to end, and to set up:
   * give it a `statement_timeout` and an `idle_in_transaction_session_timeout` below the heartbeat limit.
   */
  sql?: Sql;
  /**
   * True: statements go over the connections of `sql` itself. A mistake in another query on that pool can then give the saver
   * a wrong answer, and lose a write that was acknowledged (docs/guide/postgres.md). False if not given.
   */
  shareConnections?: boolean;
  /** Schema of the tables; `agentmatic` if not given. */
  schema?: string;
  /** Most connections at the same time, beside one that listens and one that deletes a large thread; 6 if not given. */
  connections?: number;
  /** Statements with commits in flight at the same time; 4, or one less than the connections, if not given. */
  lanes?: number;
  /** Residency zone and region of the store: written by `setup`, compared at every start. */
  zone?: string;
  region?: string;
  /**
   * True where a pooler such as PgBouncer in transaction mode stands before the server (`agentmatic_pooler=true` in the
   * URL): no prepared statements, no LISTEN, and no setting but the application's name, unless the two options below say
   * otherwise.
   */
  pooler?: boolean;
  /**
   * False where prepared statements are not known: each is then parsed anew, which costs a second round trip, before the
   * transaction. PgBouncer knows them from 1.21 on, with `max_prepared_statements`. True if not given, but for a pooler.
   */
  prepare?: boolean;
  /**
   * Server's limit on one statement, in milliseconds; 2,000 if not given, which is below the heartbeat limit of 3,000, and
   * 0 for a pooler: give its role that `statement_timeout`. 0 sends no limit, and waits for answers as long as the
   * connection lives, behind a pooler 10 s.
   */
  statementTimeoutMs?: number;
  /** Test hook: writes are taken whatever their fence and head, to show what fences are for. Never for real data. */
  unsafeWithoutFence?: boolean;
  ports?: Ports;
}

export const names: OptionNames<PostgresSaverOptions> = {
  url: true,
  sql: true,
  shareConnections: true,
  schema: true,
  connections: true,
  lanes: true,
  zone: true,
  region: true,
  pooler: true,
  prepare: true,
  statementTimeoutMs: true,
  unsafeWithoutFence: true,
  ports: true,
};

/** Throws `InvalidArgument`, naming the option. */
export function checkOptions(options: Resolved): void {
  const { schema, connections, lanes, zone = "", region = "", statementTimeoutMs = 0 } = options;
  if (options.url !== undefined && options.sql) throw invalid("sql", "cannot be given together with url");
  if (options.sql && !options.sql.options) throw invalid("sql", "must be a pool, not one connection of it");
  if (options.shareConnections && !options.sql) throw invalid("shareConnections", "needs a pool, as sql");
  checkSchema(schema);
  if (!Number.isInteger(connections) || connections < 1) throw invalid("connections", "must be 1 or more");
  if (!Number.isInteger(lanes) || lanes < 1) throw invalid("lanes", "must be 1 or more");
  if (!Number.isInteger(statementTimeoutMs) || statementTimeoutMs < 0) {
    throw invalid("statementTimeoutMs", "must be a whole number of milliseconds, or 0");
  }
  if (zone !== "" && !/^[a-z][a-z0-9-]{0,31}$/.test(zone)) throw invalid("zone", `"${zone}" is not a zone name`);
  if (!/^[A-Za-z0-9._-]{0,64}$/.test(region)) throw invalid("region", `"${region}" is not a region name`);
}

/** The options once URL and defaults are in. */
interface Resolved extends Pick<PostgresSaverOptions, "url" | "sql" | "shareConnections" | "statementTimeoutMs"> {
  readonly schema: string;
  readonly connections: number;
  readonly lanes: number;
  readonly zone: string | undefined;
  readonly region: string | undefined;
}
