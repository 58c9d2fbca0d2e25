// Recovery's queries must not visit finished runs or those in a line, whatever the planner's statistics say.
import postgres from "postgres";
import { expect, test } from "vitest";
import { sessionSettings } from "../../../../../adapters/postgres/connection/session-settings.ts";
import { statements } from "../../../../../adapters/postgres/sql/statements.ts";
import { inLine } from "../../../../../src/run/store/in-line.ts";
import { admitRun } from "../../../../../src/testing/conformance/fixtures.ts";
import { PostgresFixture } from "../fixture.ts";

interface PlanNode {
  "Relation Name"?: string;
  "Actual Rows": number;
  "Rows Removed by Filter"?: number;
  Plans?: PlanNode[];
}

/** The IDs rise with time, as those of a real store do. */
function addRuns(fixture: PostgresFixture, prefix: string, status: string, coordinator: string): Promise<unknown> {
  return fixture.query(`INSERT INTO $.runs (run_id, thread_id, ticket, status, revision, attempt, poison, coordinator, lease,
      base_set, cancel_requested, history)
    SELECT '${prefix}' || lpad(n::text, 6, '0'), 't' || n, 1, ${status}, 1, 1, 0, '${coordinator}', 0, false, false, ''
    FROM generate_series(1, 10000) n`);
}

async function countVisitedRuns(
  fixture: PostgresFixture,
  text: string,
  values: string,
  isPooled: boolean,
): Promise<number> {
  const sql = postgres(fixture.url, { max: 1, fetch_types: false, connection: sessionSettings(!isPooled, 0) });
  const count = (node: PlanNode): number =>
    (node["Relation Name"] === "runs" ? node["Actual Rows"] + (node["Rows Removed by Filter"] ?? 0) : 0) +
    (node.Plans ?? []).reduce((sum, child) => sum + count(child), 0);
  try {
    await sql.unsafe(`PREPARE one AS ${text}`);
    const [row] = await sql.unsafe(`EXPLAIN (ANALYZE, FORMAT JSON) EXECUTE one(${values})`);
    return count(row!["QUERY PLAN"][0].Plan);
  } finally {
    await sql.end();
  }
}

test.each([false, true])(
  "recovery visits only the runs that it returns after an ANALYZE (pooled: %s)",
  async (isPooled) => {
    await using fixture = await PostgresFixture.open();
    const saver = await fixture.saver();
    const { listRuns, listRunsOutsideLines, listOwnedRunIds } = statements(fixture.schema, false);
    const visit = (text: string, values = "'', NULL, 'me', '{queued,running}', 32, '{line}', NULL") =>
      countVisitedRuns(fixture, text, values, isPooled);
    await addRuns(fixture, "a", "CASE n % 2 WHEN 0 THEN 'succeeded' ELSE 'interrupted' END", "me");
    await admitRun(saver, { runId: "z" });
    await fixture.query("ANALYZE $.runs");
    expect(await visit(listRuns)).toBeLessThan(5);
    await addRuns(fixture, "b", "'queued'", inLine);
    for (const statistics of ["outdated", "current"]) {
      expect(await visit(listRunsOutsideLines), statistics).toBeLessThan(5);
      expect(await visit(listOwnedRunIds, "'', 'me', 32"), statistics).toBeLessThan(5);
      await fixture.query("ANALYZE $.runs");
    }
  },
);
