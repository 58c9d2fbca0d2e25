// No statement may scan a table that grows, with or without statistics.
import { DatabaseSync } from "node:sqlite";
import { expect, test } from "vitest";
import { createTables, recoveryIndex } from "../../../../adapters/sqlite/sql/migrations.ts";
import { searchSchema } from "../../../../adapters/sqlite/sql/search.ts";
import * as statements from "../../../../adapters/sqlite/sql/statements.ts";
import * as waits from "../../../../adapters/sqlite/sql/waits.ts";
import { isLong } from "../../../support/seed.ts";

const { waitSchema, ...waitStatements } = waits;
const runs = isLong ? 1_000_000 : 5_000;
const noFilters = { thread: false, coordinator: false, notCoordinator: false, after: true, statuses: 2, live: false };
const texts: [string, string][] = [
  ...Object.entries(statements).filter((entry): entry is [string, string] => typeof entry[1] === "string"),
  ...Object.entries(waitStatements),
  ["a thread's runs", statements.selectRuns({ ...noFilters, thread: true })],
  ["a thread's unfinished runs", statements.selectRuns({ ...noFilters, thread: true, live: true })],
  ["unfinished runs", statements.selectRuns({ ...noFilters, live: true })],
  ["a coordinator's runs", statements.selectRuns({ ...noFilters, live: true, coordinator: true })],
] as [string, string][];

/** The IDs rise with time, and every second run has paused. */
function fill(database: DatabaseSync): void {
  const id = "printf('job-%07d', i)";
  const rows = {
    "threads (id, thread, epoch, nonce, seq, tickets, touched)": `i, ${id}, 1, '', 1, 1, i`,
    "runs (id, run, thread, ticket, live, status, revision, lease, cancel, state)": `i, ${id}, i, 1, i % 1000 = 0,
      CASE WHEN i % 1000 = 0 THEN 'running' WHEN i % 2 THEN 'succeeded' ELSE 'interrupted' END, 1, 0, 0, '{}'`,
    specs: "i, json_object('createdAtMs', i), x''",
    "checkpoints (thread, seq, ns, checkpoint_id, run_id, step, epoch, versions, body, changed, at_ms)": `i, 1, '', ${id}, ${id}, 0, 1, '{}', x'', x'', i`,
    writes: `i, '', ${id}, 'task', 'done', '', x''`,
    documents: `'signal/' || ${id}, 'v', x''`,
  };
  for (const [table, values] of Object.entries(rows))
    database.exec(`WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ${runs})
      INSERT INTO agentmatic_${table} SELECT ${values} FROM n`);
}

test("every statement finds its rows by a key", { timeout: 600_000 }, () => {
  using database = new DatabaseSync(":memory:");
  for (const text of [createTables, searchSchema, recoveryIndex, waitSchema]) database.exec(text);
  const listScans = () =>
    texts.flatMap(([name, text]) =>
      database
        .prepare(`EXPLAIN QUERY PLAN ${text.replaceAll("?", "+?")}`)
        .all()
        .map(({ detail }) => `${name}: ${detail}`)
        .filter((step) => /: SCAN (?!CONSTANT|agentmatic_members|json_each|last\b)|ANY\(|AUTOMATIC/.test(step)),
    );
  expect(listScans()).toEqual([]);
  fill(database);
  database.exec("ANALYZE");
  expect(listScans()).toEqual([]);
});
