import { DatabaseSync } from "node:sqlite";
import { expect, test } from "vitest";
import { createTables, recoveryIndex } from "../../../../adapters/sqlite/sql/migrations.ts";
import { selectOwnedRunIds, selectRuns } from "../../../../adapters/sqlite/sql/statements.ts";

const filters = {
  thread: false,
  coordinator: false,
  notCoordinator: false,
  after: false,
  live: true,
  skipsLines: true,
};

test.each([
  ["the idle check", selectRuns({ ...filters, statuses: 2, skipQueuedBy: true })],
  ["a sweep", selectRuns({ ...filters, statuses: 2, skipQueuedBy: true, notCoordinator: true, after: true })],
  ["a coordinator's queue", selectRuns({ ...filters, statuses: 1, coordinator: true })],
  ["a coordinator's IDs", selectOwnedRunIds],
])("%s reads the index without the runs in lines", (_, query) => {
  using database = new DatabaseSync(":memory:");
  database.exec(createTables);
  const plan = () => JSON.stringify(database.prepare(`EXPLAIN QUERY PLAN ${query}`).all());
  database.exec(recoveryIndex);
  expect(plan()).toContain("agentmatic_runs_outside_lines");
  database.exec(`WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 5000)
    INSERT INTO agentmatic_runs SELECT i, 'r' || i, i, 1, i > 1000, iif(i > 1000, 'queued', 'succeeded'),
      iif(i > 4990, 'me', 'line'), 1, 0, 0, '' FROM n;
    ANALYZE`);
  expect(plan()).toContain("agentmatic_runs_outside_lines");
});
