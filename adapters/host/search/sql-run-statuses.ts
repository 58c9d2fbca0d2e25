/**
 * Narrows a search of records to the first records of the runs that may have a status. The caller reads each run's standing, so
 * a condition here may match too much, but never too little. A record's link is encrypted in some stores, so the conditions
 * rely on IDs, tickets and statuses.
 *
 * A finished run leaves an `interrupted` record for each of its pauses. The column `followed_by` takes those out of the index
 * of open pauses. Searches fill it in, so a pause costs no further write, and the records of earlier releases need no migration.
 */

import type { RunStatus } from "../../../src/run/run-record.ts";
import { allOf } from "./sql-conditions.ts";
import type { SearchDialect } from "./sql-dialect-interface.ts";

const maxMarksPerStatement = 5_000;

const withoutCount = (id: string) => `rtrim(${id}, '0123456789')`;
const isWakeId = (id: string) => `${withoutCount(id)} LIKE '%~wake'`;

/** A condition on the record `r` that leaves out wake-ups, unless retention has deleted all earlier records. */
export function mayStartRun({ row, run, thread }: SearchDialect): string {
  return `(NOT ${isWakeId(row.id("r"))} OR ${row.id("r")} = ${thread.firstRun(run.threadId)})`;
}

/**
 * Returns a query for the IDs of the possible first records of unsuccessful runs, and a condition on a first record `r`.
 * `@runStatuses` must be `statuses` without `interrupted` and `succeeded`.
 */
export async function filterByStatus(
  sql: SearchDialect,
  statuses: readonly RunStatus[],
  skipsUnattended = false,
): Promise<{ readonly candidates: string; readonly condition: string }> {
  const { row } = sql;
  const readsPauses = statuses.some((status) => ["interrupted", "queued", "cancelled"].includes(status));
  const hasMarks = readsPauses && (await markEndedPauses(sql));
  const latestTests = (alias: string) => {
    const pause = `${alias}.status = 'interrupted'`;
    const open = allOf(pause, hasMarks && `${alias}.followed_by IS NULL`);
    const byStatus: Partial<Record<RunStatus, string[]>> = {
      interrupted: [
        allOf(open, `NOT ${row.hasNoCheckpoint(alias)}`, skipsUnattended && `NOT ${row.isUnattended(alias)}`),
      ],
      // A held run has paused without a checkpoint.
      queued: [`${open} AND ${row.hasNoCheckpoint(alias)}`],
      // A replaced run has paused, and other input has followed.
      cancelled: [
        `${open} AND EXISTS (SELECT 1 FROM ${row.later(alias, "n")})`,
        ...(hasMarks ? [`${pause} AND ${alias}.followed_by = 'input'`] : []),
      ],
    };
    return [...row.hasStatus(alias), ...statuses.flatMap((status) => byStatus[status] ?? [])];
  };
  const mayBeLatest = (alias: string) => `(${latestTests(alias).join(" OR ")})`;
  const succeededLater = `SELECT 1 FROM ${row.later("r", "n")} AND n.status = 'succeeded'`;
  const mayBeUnsuccessful = allOf(
    "r.status <> 'succeeded'",
    `NOT EXISTS (${succeededLater} AND ${wakes(sql, "n", "r")})`,
    `(${mayBeLatest("r")} OR EXISTS (SELECT 1 FROM ${row.later("r", "m")} AND ${mayBeLatest("m")}))`,
  );
  const alternatives = [
    ...(statuses.includes("succeeded") ? [`r.status = 'succeeded' OR EXISTS (${succeededLater})`] : []),
    ...(statuses.some((status) => status !== "succeeded") ? [mayBeUnsuccessful] : []),
  ];
  return {
    // Each test has an index of its own.
    candidates: latestTests("z")
      .map((test) => row.unsuccessfulOnThreads("z", test))
      .join(" UNION ALL "),
    condition: `(${alternatives.join(" OR ")})`,
  };
}

/** Returns an expression for the mark of a pause, which is NULL while the pause is open. It is computed if it cannot be stored. */
export async function followedBySql(sql: SearchDialect): Promise<(alias: string) => string> {
  return (await markEndedPauses(sql)) ? (alias) => `${alias}.followed_by` : (alias) => markOf(sql, alias);
}

/**
 * Marks each pause that a later record has ended: with `resume` if that record is known to continue the run, and otherwise with
 * `input`. Returns false if the role may not write or the column is missing. The search then has the same results, more slowly.
 */
async function markEndedPauses(sql: SearchDialect): Promise<boolean> {
  const { row } = sql;
  const mark = markOf(sql, "p");
  const ended = `SELECT ${row.id("p")} FROM ${row.table} p WHERE p.status = 'interrupted' AND p.followed_by IS NULL
    AND ${mark} IS NOT NULL LIMIT ${maxMarksPerStatement}`;
  const statement = `UPDATE ${row.table} AS p SET followed_by = ${mark} WHERE ${row.id("p")} IN (${ended} ${row.skipLocked}) RETURNING 1`;
  try {
    // Reading first spares SQLite's write lock in most searches.
    let hasMore = (await sql.query(`SELECT 1 FROM (${ended}) e LIMIT 1`, {})).length > 0;
    while (hasMore) hasMore = (await sql.update(statement)) === maxMarksPerStatement;
    return true;
  } catch {
    return false;
  }
}

function markOf(sql: SearchDialect, pause: string): string {
  const { row } = sql;
  const later = row.later(pause, "n");
  const isHeld = row.hasNoCheckpoint(pause);
  // Only a held run is woken with input. Any other such wake-up is left from a failover, and is deleted again.
  const isWoken = `EXISTS (SELECT 1 FROM ${later} AND ${wakes(sql, "n", pause)} AND (${isHeld} OR ${row.specHas("n", "kind", "resume")}))`;
  const tookEffect = `n.status IN ('interrupted', 'succeeded') AND NOT ${row.hasNoCheckpoint("n")} AND NOT ${row.specHas("n", "kind", "update")}`;
  return `CASE WHEN ${isWoken} THEN 'resume' WHEN NOT ${isHeld} THEN (
    SELECT CASE WHEN ${row.specHas("n", "chain.link", "answer")} THEN 'resume' ELSE 'input' END
    FROM ${later} AND ${tookEffect} ORDER BY n.ticket LIMIT 1) END`;
}

/** Whether `later` is among the wake-ups that follow `earlier` without an answer or a retry between them. */
export function wakes({ row: { id } }: SearchDialect, later: string, earlier: string): string {
  const series = `${id(earlier)} || '~wake', CASE WHEN ${isWakeId(id(earlier))} THEN ${withoutCount(id(earlier))} END`;
  return `${withoutCount(id(later))} IN (${series})`;
}
