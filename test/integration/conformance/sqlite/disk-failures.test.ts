// Disk and file system failures under an open SQLite saver.
import { copyFile, link, mkdtemp, rename, rm, stat } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { admitAndClaim, bytes, nextCommit } from "../../../../src/testing/conformance/fixtures.ts";
import { virtualPorts } from "../../../../src/testing/virtual-clock.ts";
import { errorWith } from "../../../support/error-matchers.ts";

let folder: string;
let path: string;

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-sqlite-"));
  path = join(folder, "store.db");
});

afterEach(async () => {
  vi.restoreAllMocks();
  await rm(folder, { recursive: true, force: true });
});

test("reports a full disk as Unavailable, and accepts the same commit later", async () => {
  // max_page_count applies per connection, so the test needs the saver's own.
  const exec = vi.spyOn(DatabaseSync.prototype, "exec");
  await using saver = new SqliteSaver({ path });
  await saver.setup();
  const db = exec.mock.contexts.at(-1) as DatabaseSync;
  const commit = nextCommit(await admitAndClaim(saver), { values: { text: bytes("x".repeat(100_000)) } });
  db.exec("PRAGMA max_page_count = 1");
  expect(await saver.commit([commit])).toMatchObject([{ ok: false, error: { code: "Unavailable" } }]);
  db.exec("PRAGMA max_page_count = 1000000");
  expect(await saver.commit([commit])).toEqual([{ ok: true }]);
});

test.each<[string, () => Promise<void>]>([
  ["deleted", () => rm(path)],
  ["stripped of its WAL", () => rm(`${path}-wal`)],
  ["stripped of its shared-memory file", () => rm(`${path}-shm`)],
  ["replaced", () => copyFile(path, `${path}.new`).then(() => rename(`${path}.new`, path))],
])("rejects all calls after the open database is %s", async (_, damage) => {
  const ports = virtualPorts();
  await using saver = new SqliteSaver({ path, ports });
  await saver.setup();
  const commit = nextCommit(await admitAndClaim(saver));
  await damage();
  await ports.clock.advance(100);
  expect(await saver.commit([commit])).toMatchObject([{ ok: false, error: { code: "FailedPrecondition" } }]);
  for (const call of [() => saver.identity(), () => saver.members(), () => saver.setup()]) {
    await expect(call()).rejects.toThrow(errorWith("FailedPrecondition", { reason: "store-replaced" }));
  }
});

test("rejects a hard link to an open database without affecting the original", async () => {
  await using saver = new SqliteSaver({ path });
  await saver.setup();
  const held = await admitAndClaim(saver);
  await link(path, `${path}.link`);
  await using other = new SqliteSaver({ path: `${path}.link` });
  const { size } = await stat(path);
  const expectedError = { code: "FailedPrecondition", details: { reason: "hard-links" } };
  for (const call of [() => other.setup(), () => other.members()])
    await expect(call()).rejects.toMatchObject(expectedError);
  // All data is still in the first saver's WAL, so the second would have seen an empty file and created tables.
  expect((await stat(path)).size).toBe(size);
  expect(await saver.commit([nextCommit(held)])).toEqual([{ ok: true }]);
  expect((await saver.head(held.threadId))?.seq).toBe(1);
});

test("rejects a UTF-16 database, which sorts IDs differently, without changing it", async () => {
  const db = new DatabaseSync(path);
  db.exec("PRAGMA encoding = 'UTF-16le'; CREATE TABLE theirs (name)");
  await using saver = new SqliteSaver({ path });
  await expect(saver.setup()).rejects.toMatchObject({
    code: "FailedPrecondition",
    message: expect.stringContaining("UTF-16le"),
  });
  expect(db.prepare("SELECT name FROM sqlite_schema").all()).toEqual([{ name: "theirs" }]);
  db.close();
});
