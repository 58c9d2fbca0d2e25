import { expect, test } from "vitest";
import { SqliteSaver } from "../../../../../adapters/sqlite/mod.ts";
import { checkSqliteVersion, hasWalResetBug } from "../../../../../bin/commands/doctor/sqlite-version-check.ts";
import { MemorySaver } from "../../../../../src/mod.ts";

test("the WAL-reset bug is in the versions before each series' fix", () => {
  const affected = ["3.44.5", "3.45.9", "3.50.2", "3.50.6", "3.51.0", "3.51.2"];
  const fixed = ["3.44.6", "3.50.7", "3.51.3", "3.52.0", "3.53.1"];
  expect([...affected, ...fixed].filter(hasWalResetBug)).toEqual(affected);
});

test("doctor checks this runtime's SQLite, and only for a SQLite store", async () => {
  await using store = new SqliteSaver({ path: "unopened.db" });
  expect(await checkSqliteVersion(store)).toHaveLength(hasWalResetBug(process.versions.sqlite!) ? 1 : 0);
  expect(await checkSqliteVersion(new MemorySaver())).toEqual([]);
});
