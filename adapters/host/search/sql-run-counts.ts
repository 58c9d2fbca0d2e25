/** Counts runs in a SQL database, by graph, status and the interval in which they ended. */

import { isPlaceholderGraph } from "../../../src/run/lifecycle/claim-only-runs.ts";
import type { RunStatus } from "../../../src/run/run-record.ts";
import {
  type CountQuery,
  maxSampledLines,
  type RunCounts,
  type RunGroup,
} from "../../../src/storage/checkpoint/search-index-interface.ts";
import { queuedSinceSql } from "./sql-backlog.ts";
import { allOf } from "./sql-conditions.ts";
import type { SearchDialect } from "./sql-dialect-interface.ts";
import { endTimeSql, periodParameters, selectEnded } from "./sql-run-ends.ts";

/** Gives all times the same number of digits, so that they sort as text. */
const timeOffset = 10 ** 15;
const timeDigits = 16;

export async function countRuns(sql: SearchDialect, query: CountQuery): Promise<RunCounts> {
  const { graph, tenantPrefix, runTerm, sinceMs, untilMs, intervalMs, limit } = query;
  const parameters = {
    ...periodParameters(sinceMs, untilMs),
    intervalMs,
    limit: limit + 1,
    graph: sql.spec.graphKey(graph ?? ""),
    tenantPrefix,
    terms: runTerm === undefined ? [] : [runTerm],
    unlimited: Number.MAX_SAFE_INTEGER,
  };
  const { groups, samples } = buildStatements(sql, query);
  const rows = await sql.query(groups, parameters);
  const counts = { groups: [] as RunGroup[], unsettledIds: [] as string[], failedIds: [] as string[] };
  for (const [graphValue, status, id, interval, count, durations, oldest, modelUsage] of rows) {
    const name = sql.spec.graphName(graphValue);
    if (isPlaceholderGraph(name)) continue;
    if (id !== null) counts[query.settlesNothing ? "unsettledIds" : "failedIds"].push(String(id));
    if (query.settlesNothing) continue;
    counts.groups.push({
      graph: name,
      status: status as RunStatus,
      count: Number(count),
      interval: Number(interval),
      durationsMs: durations === null ? [] : String(durations).split(",").map(Number),
      modelUsage: modelUsage === null ? undefined : String(modelUsage),
      oldest: oldest === null ? undefined : parseOldest(String(oldest)),
    });
  }
  const needsSamples = graph !== undefined && !query.settlesNothing;
  const unfinishedIds = !needsSamples ? [] : (await sql.query(samples, parameters)).flat().map(String);
  return { ...counts, unfinishedIds, isPartial: rows.length > limit };
}

function buildStatements(sql: SearchDialect, query: CountQuery): { groups: string; samples: string } {
  const { row, spec } = sql;
  const id = row.id("r");
  const inGraph = query.graph !== undefined && spec.hasGraph("@graph");
  const inTenant = query.tenantPrefix !== undefined && `${spec.tenantPrefix} = @tenantPrefix`;
  const hasTerm = query.runTerm !== undefined && spec.hasTerms;
  const group = (inTenant || inGraph) && allOf(inTenant, inGraph);
  const unfinished = [row.isLive("r"), row.isPaused("r")].map(
    (condition) => `${row.fromRecords(condition)} AND ${allOf(group, hasTerm)}`,
  );
  const common = `${spec.graph} AS graph, r.status AS status, ${id} AS id`;
  const isRejectedResume = `(r.status = 'failed' AND ${row.isSkipped("r")} IS TRUE)`;
  const ended = selectEnded(sql, {
    columns: `${common}, ${endTimeSql(sql)} AS ended_at, ${row.duration("r")} AS duration, NULL AS oldest, ${row.modelUsage("r")} AS model_usage`,
    condition: allOf(hasTerm, "r.status NOT IN ('queued', 'running', 'interrupted')", `NOT ${isRejectedResume}`),
    group,
  });
  const oldest = `CASE WHEN r.status = 'queued' AND NOT ${row.isBehindPause("r")}
    THEN CAST(CAST(${queuedSinceSql(sql)} AS BIGINT) + ${timeOffset} AS TEXT) || ${id} END`;
  const noTime = "CAST(NULL AS BIGINT)";
  const records = [
    ...unfinished.map(
      (from) =>
        `SELECT ${common}, ${noTime} AS ended_at, ${noTime} AS duration, ${oldest} AS oldest, CAST(NULL AS TEXT) AS model_usage FROM ${from}`,
    ),
    ...(query.sinceMs < query.untilMs ? [ended] : []),
  ].join(" UNION ALL ");
  const isListed = query.settlesNothing ? "TRUE" : inGraph ? "status IN ('failed', 'dead')" : "FALSE";
  // The inner limit makes the database compute each column once. The outer one drops the oldest of the listed records.
  const groups = `SELECT * FROM (
      SELECT graph, status, CASE WHEN ${isListed} THEN id END AS listed_id,
        (ended_at - CAST(@endedSinceMs AS BIGINT)) / CAST(@intervalMs AS BIGINT) AS part,
        count(*) AS runs, ${sql.joinValues}(CAST(duration AS TEXT), ',') AS durations, min(oldest) AS oldest,
        ${sql.joinValues}(model_usage, ';') AS model_usage
      FROM (${records} LIMIT (SELECT @unlimited)) u WHERE ended_at IS NULL OR ended_at >= @endedSinceMs AND ended_at < @endedUntilMs
      GROUP BY 1, 2, 3, 4
    ) g ORDER BY listed_id IS NOT NULL, part DESC LIMIT @limit`;
  // A run has up to three places: those of its key, its limit and its throttle.
  const lines = ["line_0", "line_1", "line_2"];
  const placed = unfinished.map(
    (from) => `SELECT ${id} AS id, ${lines.map((line, index) => `${sql.run.line(index)} AS ${line}`)} FROM ${from}`,
  );
  const busiest = lines.map(
    (line) => `SELECT id FROM (
      SELECT min(id) AS id FROM placed WHERE ${line} <> '' GROUP BY ${line} ORDER BY count(*) DESC LIMIT ${maxSampledLines}
    ) m`,
  );
  const samples = `WITH placed AS MATERIALIZED (${placed.join(" UNION ALL ")}) ${busiest.join(" UNION ALL ")}`;
  return { groups, samples };
}

function parseOldest(text: string): RunGroup["oldest"] {
  return { id: text.slice(timeDigits), sinceMs: Number(text.slice(0, timeDigits)) - timeOffset };
}
