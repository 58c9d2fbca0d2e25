// What happens to a SQLite file underneath an open saver.
import { copyFile, mkdtemp, rename, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { SqliteSaver } from "../../adapters/sqlite/mod.ts";
import { virtualPorts } from "../../src/testing/clock.ts";
import { bytes, held, nextCommit } from "../../src/testing/fixture.ts";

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

test("a disk that is full in the middle of a statement is Unavailable, and the same commit goes through later", async () => {
  // The limit is one of the saver's own connection.
  const exec = vi.spyOn(DatabaseSync.prototype, "exec");
  await using saver = new SqliteSaver({ path });
  await saver.setup();
  const db = exec.mock.contexts.at(-1) as DatabaseSync;
  const commit = nextCommit(await held(saver), { values: { text: bytes("x".repeat(100_000)) } });
  db.exec("PRAGMA max_page_count = 1");
  expect(await saver.commit([commit])).toMatchObject([{ ok: false, error: { code: "Unavailable" } }]);
  db.exec("PRAGMA max_page_count = 1000000");
  expect(await saver.commit([commit])).toEqual([{ ok: true }]);
});

test.each<[string, () => Promise<void>]>([
  ["deleted", () => rm(path)],
  ["without its log", () => rm(`${path}-wal`)],
  ["replaced", () => copyFile(path, `${path}.new`).then(() => rename(`${path}.new`, path))],
])("a file that is %s while it is open takes no more writes, and is not ready", async (_, spoil) => {
  const ports = virtualPorts();
  await using saver = new SqliteSaver({ path, ports });
  await saver.setup();
  const commit = nextCommit(await held(saver));
  await spoil();
  await ports.clock.advance(100);
  expect(await saver.commit([commit])).toMatchObject([{ ok: false, error: { code: "FailedPrecondition" } }]);
  for (const call of [() => saver.identity(), () => saver.members(), () => saver.setup()]) {
    await expect(call()).rejects.toThrow("deleted or replaced");
  }
});
