/**
 * Finds the records that ended in a period. Most runs end soon after their admission, so the indexes of admission times find them.
 * Only the others are in an index of end times, which therefore costs a short run nothing.
 */

import { allOf, type Optional } from "./sql-conditions.ts";
import type { SearchDialect, SearchParameters } from "./sql-dialect-interface.ts";

/** This number is part of the condition of the stored index of end times, so it must not change. */
export const longRunMs = 600_000;

/** Returns the condition of the index of end times. Before release 0.8, an error had a time but no duration. */
export function isLongRunSql(endedAt: string, duration: string): string {
  return `${endedAt} IS NOT NULL AND coalesce(${duration}, ${longRunMs}) >= ${longRunMs}`;
}

/** Returns the SQL equivalent of `endTimeOf` for the record `r` and its spec `s`. */
export function endTimeSql({ row, spec }: SearchDialect): string {
  return `coalesce(${row.endedAt("r")}, CAST(${spec.createdAt} AS BIGINT))`;
}

/** Returns the parameters of `selectEnded`. Admissions after the period are included, because a worker's clock may be behind. */
export function periodParameters(sinceMs = 0, untilMs: number = Number.MAX_SAFE_INTEGER - longRunMs): SearchParameters {
  return {
    endedSinceMs: sinceMs,
    endedUntilMs: untilMs,
    admittedSinceMs: sinceMs - longRunMs,
    admittedUntilMs: untilMs + longRunMs,
  };
}

export interface EndedSelection {
  /** The columns and the condition may refer to the record `r` and its spec `s`. */
  readonly columns: string;
  readonly condition: string;
  /** A condition on the graph or tenant of `s`, which selects their index. */
  readonly group: Optional<string>;
}

/** Selects each record that ended in the period once. It selects other records too, so the caller must check the end time. */
export function selectEnded(sql: SearchDialect, { columns, condition, group }: EndedSelection): string {
  const { row, spec } = sql;
  const admittedAt = group ? spec.groupedCreatedAt : spec.createdAt;
  const isRecent = `${admittedAt} >= @admittedSinceMs AND ${admittedAt} < @admittedUntilMs`;
  return `SELECT ${columns} FROM ${row.fromSpecs(allOf(group, isRecent))} AND ${condition}
    UNION ALL SELECT ${columns} FROM ${row.fromRecords(isLongRunInPeriod(sql))} AND ${allOf(group, `NOT (${isRecent})`, condition)}`;
}

/** Whether the record `r` ended in the period. */
export function endedInPeriod(sql: SearchDialect): string {
  const time = endTimeSql(sql);
  return `${time} >= @endedSinceMs AND ${time} < @endedUntilMs`;
}

/** Selects the `id` of the runs that ended in the period, and were submitted long before their end. */
export function longRunsEndingInPeriod(sql: SearchDialect, group: Optional<string>): string {
  return `SELECT ${sql.row.id("r")} AS id FROM ${sql.row.fromRecords(isLongRunInPeriod(sql))} AND ${allOf(group)}`;
}

function isLongRunInPeriod({ row }: SearchDialect): string {
  const endedAt = row.endedAt("r");
  return `${isLongRunSql(endedAt, row.duration("r"))} AND ${endedAt} >= @endedSinceMs AND ${endedAt} < @endedUntilMs`;
}
