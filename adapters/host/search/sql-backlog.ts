/** Counts the queued runs of each graph in one statement, which reads only unfinished records. */

import type { Backlog } from "../../../src/storage/checkpoint/search-index-interface.ts";
import type { SearchDialect } from "./sql-dialect-interface.ts";

export async function countQueued(sql: SearchDialect, nowMs: number): Promise<Backlog[]> {
  const { row, spec } = sql;
  const statement = `SELECT ${spec.graph}, count(*), min(${queuedSinceSql(sql)})
    FROM ${row.fromRecords(row.isLive("r"))} AND r.status = 'queued' AND coalesce(${spec.startMs}, 0) <= CAST(@nowMs AS BIGINT)
      AND NOT ${row.isBehindPause("r")} GROUP BY 1`;
  const rows = await sql.query(statement, { nowMs: Math.floor(nowMs) });
  return rows.map(([graph, count, oldestMs]) => ({
    graph: spec.graphName(graph),
    count: Number(count),
    oldestMs: Number(oldestMs),
  }));
}

/** Returns the SQL equivalent of `queuedSinceMs` for the record `r` and its spec `s`. */
export function queuedSinceSql({ row, spec, greatest }: SearchDialect): string {
  return `${greatest}(coalesce(${row.wokenAt("r")}, ${spec.createdAt}), coalesce(${spec.startMs}, 0))`;
}
