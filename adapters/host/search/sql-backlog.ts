/** Counts the queued runs of each graph in one statement, which reads only unfinished records. */

import type { Backlog } from "../../../src/storage/checkpoint/search-index-interface.ts";
import type { SearchDialect } from "./sql-dialect-interface.ts";

export async function countQueued(sql: SearchDialect, nowMs: number): Promise<Backlog[]> {
  const { row, spec, greatest } = sql;
  const startMs = `coalesce(${spec.startMs}, 0)`;
  const statement = `SELECT ${spec.graph}, count(*), min(${greatest}(${spec.createdAt}, ${startMs}))
    FROM ${row.fromRecords(row.isLive("r"))} AND r.status = 'queued' AND ${startMs} <= CAST(@nowMs AS BIGINT) GROUP BY 1`;
  const rows = await sql.query(statement, { nowMs: Math.floor(nowMs) });
  return rows.map(([graph, count, oldestMs]) => ({
    graph: spec.graphName(graph),
    count: Number(count),
    oldestMs: Number(oldestMs),
  }));
}
