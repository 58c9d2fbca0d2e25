/** Subqueries that read a page of runs with one index range scan per status, however many other runs there are. */
import { inLine } from "../../../src/run/store/in-line.ts";

/** The scan starts after the run ID in `$1`. The other parts are SQL, in which the run is `r`. */
export interface RunScan {
  readonly columns: string;
  readonly statuses: string;
  readonly filter: string;
  /** Applies to each status. */
  readonly limit: string;
}

/** This index and its queries mention the status only within expressions, so that the planner cannot choose `runs_status`. */
const isOutsideLines = `CASE status WHEN 'queued' THEN coordinator IS DISTINCT FROM '${inLine}' ELSE status = 'running' END`;

/** Indexes the runs that recovery reads. */
export function recoveryIndexes(schema: string): Readonly<Record<string, string>> {
  return { runs_outside_lines: `${schema}.runs ((status || ''), run_id) WHERE ${isOutsideLines}` };
}

export function scanByStatus(schema: string, scan: RunScan): string {
  return scanIndex(schema, scan, "r.status", "TRUE");
}

/** Uses the index `runs_outside_lines`. */
export function scanOutsideLines(schema: string, scan: RunScan): string {
  return scanIndex(schema, scan, "r.status || ''", isOutsideLines);
}

/**
 * Together, the two comparisons select one status. With `=`, the primary key would also give the order, and after an
 * `ANALYZE` the planner would scan all of it if run IDs rise with time.
 */
function scanIndex(
  schema: string,
  { columns, statuses, filter, limit }: RunScan,
  status: string,
  predicate: string,
): string {
  return `SELECT r.* FROM unnest(${statuses}) AS wanted (name) CROSS JOIN LATERAL (
      SELECT ${columns} FROM ${schema}.runs r WHERE ${status} <= wanted.name AND (${status}, r.run_id) > (wanted.name, $1)
      AND ${predicate} AND ${filter} ORDER BY ${status}, r.run_id LIMIT ${limit}
    ) r`;
}
