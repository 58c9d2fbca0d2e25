/** Workarounds that depend on the internals of `postgres` 3.4.13. Review them when upgrading the driver. */
import type { Sql } from "postgres";
import type { Rows } from "../sql/rows.ts";

/** Runs a query with all workarounds applied, and returns its rows as arrays. */
export async function executeQuery(
  sql: Sql,
  statement: string,
  parameters: readonly (string | number | boolean | Uint8Array | null)[],
  { prepare, isSharedPool }: { readonly prepare: boolean; readonly isSharedPool: boolean },
): Promise<Rows> {
  const options = {
    prepare: prepare && parameters.length > 0,
    onexecute: isSharedPool ? preventPipelining : undefined,
  };
  const query = sql.unsafe(statement, [...parameters], options).values();
  if (prepare) void Object.defineProperty(query, "retried", resetParametersOnRetry);
  const rows = await query;
  dropParameters(query);
  return removeLeadingHoles(rows);
}

/** The driver keeps mutable state in its resolved settings, which a new connection must not inherit. */
export function freshDriverState(): object {
  return { parameters: {}, shared: { retries: 0, typeArrayMap: {} } };
}

/**
 * The driver retains a query and its parameters until the next full garbage collection. Clearing them halves the
 * data promoted from the young generation, and saves a busy process about a seventh of its CPU time.
 */
function dropParameters(query: object): void {
  Object.assign(query, { args: [], parameters: [] });
}

/**
 * When the server loses a prepared statement, the driver sets `retried` and resends the query, serializing its
 * parameters a second time. That would store bytes as their hex digits and true as false. Clearing the parameters makes
 * it start from the originals.
 */
const resetParametersOnRetry: PropertyDescriptor = {
  configurable: true,
  set(this: { parameters: unknown }, error: unknown) {
    Object.defineProperty(this, "retried", { value: error });
    this.parameters = undefined;
  },
};

/**
 * Stops the driver from pipelining behind this query. It mixes up the results of two queries retried on one connection.
 */
const preventPipelining = () => false;

/**
 * The driver does not reset its row counter after an aborted result, so the connection's next result starts with
 * array holes and `[row] = rows` would find nothing.
 */
function removeLeadingHoles(rows: Rows): Rows {
  return rows.length === 0 || 0 in rows
    ? rows
    : Object.assign(
        rows.filter(() => true),
        { count: rows.count },
      );
}
