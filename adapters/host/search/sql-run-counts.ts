/**
 * Counts runs in a SQL database. A record is "settled" if it is certain to be its run's latest, and SQL counts only those. It returns the
 * IDs of the other records, so that only `readRunStanding` has to implement the rules for chains.
 */

import { isPlaceholderGraph } from "../../../src/run/lifecycle/claim-only-runs.ts";
import type { RunStatus } from "../../../src/run/run-record.ts";
import { inLine } from "../../../src/run/store/in-line.ts";
import type { CountQuery, RunCounts, RunGroup } from "../../../src/storage/checkpoint/search-index-interface.ts";
import { queuedSinceSql } from "./sql-backlog.ts";
import { allOf } from "./sql-conditions.ts";
import type { SearchDialect } from "./sql-dialect-interface.ts";
import { endTimeSql, periodParameters, selectEnded } from "./sql-run-ends.ts";
import { followedBySql, wakes } from "./sql-run-statuses.ts";

const maxSamples = 100;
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
  const { groups, samples } = await buildStatements(sql, query);
  const rows = await sql.query(groups, parameters);
  const counts = { groups: [] as RunGroup[], unsettledIds: [] as string[], failedIds: [] as string[] };
  for (const [graphValue, status, isSettled, id, interval, count, durations, oldest] of rows) {
    const name = sql.spec.graphName(graphValue);
    if (isPlaceholderGraph(name)) continue;
    if (id !== null) counts[Number(isSettled) ? "failedIds" : "unsettledIds"].push(String(id));
    if (!Number(isSettled)) continue;
    counts.groups.push({
      graph: name,
      status: status as RunStatus,
      count: Number(count),
      interval: Number(interval),
      durationsMs: durations === null ? [] : String(durations).split(",").map(Number),
      oldest: oldest === null ? undefined : parseOldest(String(oldest)),
    });
  }
  const unfinishedIds = graph === undefined ? [] : (await sql.query(samples, parameters)).flat().map(String);
  return { ...counts, unfinishedIds, isPartial: rows.length > limit };
}

async function buildStatements(sql: SearchDialect, query: CountQuery): Promise<{ groups: string; samples: string }> {
  const { row, spec } = sql;
  const id = row.id("r");
  const followedBy = await followedBySql(sql);
  const inGraph = query.graph !== undefined && spec.hasGraph("@graph");
  const inTenant = query.tenantPrefix !== undefined && `${spec.tenantPrefix} = @tenantPrefix`;
  const hasTerm = query.runTerm !== undefined && spec.hasTerms;
  const group = (inTenant || inGraph) && allOf(inTenant, inGraph);
  const unfinished = [row.isLive("r"), `r.status = 'interrupted' AND ${followedBy("r")} IS NULL`].map(
    (condition) => `${row.fromRecords(condition)} AND ${allOf(group, hasTerm)}`,
  );
  // A held run has paused without a checkpoint.
  const status = `CASE WHEN r.status <> 'interrupted' THEN r.status WHEN ${row.hasNoCheckpoint("r")} THEN 'queued' ELSE r.status END`;
  const common = `${spec.graph} AS graph, ${status} AS status, ${id} AS id, ${query.settlesNothing ? "0" : settlesRunSql(sql)} AS settled`;
  const isRetried = `EXISTS (SELECT 1 FROM ${row.later("r", "n")} AND ${row.id("n")} = ${id} || '~retry'
    AND n.status IN ('queued', 'running', 'succeeded', 'interrupted'))`;
  // A paused record that was followed by new input is included, because that input may have cancelled its run.
  const mayEndRun = `CASE WHEN r.status = 'succeeded' THEN TRUE WHEN r.status = 'interrupted' THEN ${followedBy("r")} = 'input'
    WHEN r.status IN ('queued', 'running') THEN FALSE ELSE NOT ${isRetried} END`;
  const ended = selectEnded(sql, {
    columns: `${common}, ${endTimeSql(sql)} AS ended_at, ${row.duration("r")} AS duration, NULL AS oldest`,
    condition: allOf(hasTerm, mayEndRun),
    group,
  });
  const oldest = `CASE r.status WHEN 'queued' THEN CAST(CAST(${queuedSinceSql(sql)} AS BIGINT) + ${timeOffset} AS TEXT) || ${id} END`;
  const noTime = "CAST(NULL AS BIGINT)";
  const records = [
    ...unfinished.map(
      (from) => `SELECT ${common}, ${noTime} AS ended_at, ${noTime} AS duration, ${oldest} AS oldest FROM ${from}`,
    ),
    ...(query.sinceMs < query.untilMs ? [ended] : []),
  ].join(" UNION ALL ");
  const isListed = `settled = 0${inGraph ? " OR status IN ('failed', 'dead')" : ""}`;
  // The inner limit makes the database compute each column once. The outer one drops the oldest of the listed records.
  const groups = `SELECT * FROM (
      SELECT graph, status, settled, CASE WHEN ${isListed} THEN id END AS listed_id,
        (ended_at - CAST(@endedSinceMs AS BIGINT)) / CAST(@intervalMs AS BIGINT) AS part,
        count(*) AS runs, ${sql.joinValues}(CAST(duration AS TEXT), ',') AS durations, min(oldest) AS oldest
      FROM (${records} LIMIT (SELECT @unlimited)) u WHERE ended_at IS NULL OR ended_at >= @endedSinceMs AND ended_at < @endedUntilMs
      GROUP BY 1, 2, 3, 4, 5
    ) g ORDER BY listed_id IS NOT NULL, part DESC LIMIT @limit`;
  const isWaitingInLine = `r.status = 'queued' AND r.coordinator = '${inLine}'`;
  const samples = unfinished
    .map(
      (from) =>
        `SELECT id FROM (SELECT ${id} AS id FROM ${from} AND (${isWaitingInLine}) IS NOT TRUE LIMIT ${maxSamples}) m`,
    )
    .join(" UNION ALL ");
  return { groups, samples };
}

/** Gives 1 if the record `r` settles its run's status, and otherwise 0. */
function settlesRunSql(sql: SearchDialect): string {
  const { row } = sql;
  const wakesPause = `EXISTS (SELECT 1 FROM ${row.previous("r", "b")} AND b.status = 'interrupted' AND ${wakes(sql, "r", "b")})`;
  return `CASE WHEN r.status = 'succeeded' THEN 1 WHEN EXISTS (SELECT 1 FROM ${row.later("r", "n")}) THEN 0
    WHEN r.status = 'interrupted' OR r.ticket = 1 AND NOT ${row.specHas("r", "kind", "resume")} THEN 1
    WHEN r.status IN ('queued', 'running') AND ${row.id("r")} LIKE '%~retry' OR ${wakesPause} THEN 1 ELSE 0 END`;
}

function parseOldest(text: string): RunGroup["oldest"] {
  return { id: text.slice(timeDigits), sinceMs: Number(text.slice(0, timeDigits)) - timeOffset };
}
