// setup() migrates an earlier release's file if no other process has it open.
import { copyFile, readdir, readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { SqliteSaver, type SqliteSaverOptions } from "../../../../adapters/sqlite/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { storeFormat as format, migratingFormat } from "../../../../src/storage/checkpoint/store-format.ts";
import { admitAndClaim, admitRun, commitFinalStep } from "../../../../src/testing/conformance/fixtures.ts";
import { dumpStore, seedPlainSteps } from "../../../fixtures/sqlite/sample-data.ts";
import { canonical } from "../../../simulation/model/canonical-result.ts";
import { createDataDirectory } from "../../../support/data-directory.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createProject } from "../../../support/project.ts";

const olderFormat = (stored: number) =>
  errorWith("FailedPrecondition", { reason: "older-format", format: stored }, "--migrate --stopped");
let folder: string;
let path: string;
let savers: SqliteSaver[];

beforeEach(async () => {
  folder = createDataDirectory("sqlite");
  path = join(folder, "store.db");
  savers = [];
});

afterEach(async () => {
  for (const saver of savers) await saver.close();
  await rm(folder, { recursive: true, force: true });
});

async function openSaver(options: Partial<SqliteSaverOptions> = {}): Promise<SqliteSaver> {
  const saver = new SqliteSaver({ path, ...options });
  savers.push(saver);
  return saver;
}

/** Writes a file of the released format, from before there were searches. */
async function restoreReleasedFormat(): Promise<void> {
  await copyFile(join(import.meta.dirname, "../../../fixtures/sqlite/format-4.db"), path);
  using db = new DatabaseSync(path);
  db.exec("PRAGMA journal_mode = WAL");
}

async function expectSampleData(saver: SqliteSaver): Promise<void> {
  const memory = new MemorySaver({ region: "eu-west-1" });
  await seedPlainSteps(memory);
  expect(canonical(await dumpStore(saver))).toBe(canonical(await dumpStore(memory)));
}

function describeSchema(file: string): unknown[] {
  using db = new DatabaseSync(file);
  const query = `SELECT s.type, s.name AS object, c.* FROM sqlite_schema s LEFT JOIN pragma_table_info(s.name) c ORDER BY 2, c.cid`;
  return db.prepare(query).all();
}

const listOtherFiles = async () => (await readdir(folder)).filter((name) => !/^store\.db(-wal|-shm)?$/.test(name));

test("refuses an older file until setup() has migrated it, also if several processes start together", async () => {
  await restoreReleasedFormat();
  const before = await openSaver();
  await expect(before.head("asked")).rejects.toThrow(olderFormat(4));
  const processes = await Promise.all(Array.from({ length: 5 }, () => openSaver()));
  await Promise.all(processes.map((saver) => saver.setup()));
  await expectSampleData(before);
  expect(await listOtherFiles()).toEqual([]);

  const created = await openSaver({ path: join(folder, "new.db") });
  await created.setup();
  expect(describeSchema(path)).toEqual(describeSchema(created.path));
});

test("leaves a file unchanged while another process has it open", async () => {
  await restoreReleasedFormat();
  const before = await readFile(path);
  using old = new DatabaseSync(path);
  old.prepare("SELECT count(*) FROM agentmatic_runs").get();
  const timers = { after: (ms: number, run: () => void) => systemPorts.timers.after(ms / 50, run) };
  await expect((await openSaver({ ports: { ...systemPorts, timers } })).setup()).rejects.toThrow(olderFormat(4));
  old.exec("PRAGMA wal_checkpoint");
  expect((await readFile(path)).equals(before)).toBe(true);
});

test("keeps a copy of the older file until a migration has succeeded", async () => {
  await restoreReleasedFormat();
  const failing = await openSaver({
    inTransaction() {
      throw new Error("The disk has failed.");
    },
  });
  await expect(failing.setup()).rejects.toThrow("The disk has failed.");
  await expect(failing.head("asked")).rejects.toThrow(olderFormat(migratingFormat));
  const restored = join(createProject(), "restored.db");
  await copyFile(`${path}.before-migration`, restored);

  const saver = await openSaver();
  await saver.setup();
  await expectSampleData(saver);
  expect(await listOtherFiles()).toEqual([]);

  const copy = await openSaver({ path: restored });
  await expect(copy.identity()).rejects.toThrow(olderFormat(4));
  await copy.setup();
  await expectSampleData(copy);
});

test("rejects calls after a newer version migrates the open file", async () => {
  const saver = await openSaver();
  await saver.setup();
  const held = await admitAndClaim(saver);
  const later = new DatabaseSync(path);
  later.exec(`UPDATE agentmatic_meta SET value = '${format + 1}' WHERE name = 'format'`);
  const [result] = await saver.commit([
    { fence: held.fence, expectedHead: null, commitId: "late", seq: 1, checkpoint: undefined } as never,
  ]);
  expect(result).toMatchObject({ ok: false, error: { code: "FailedPrecondition" } });
  await expect(saver.head(held.threadId)).rejects.toThrow(
    errorWith("FailedPrecondition", { reason: "newer-format", format: format + 1 }),
  );
  await expect(admitRun(saver)).rejects.toMatchObject({ code: "FailedPrecondition" });
  later.exec(`UPDATE agentmatic_meta SET value = '${format}' WHERE name = 'format'`);
  later.close();
  expect(await saver.head(held.threadId)).toBeUndefined();
  await commitFinalStep(saver, held);
});

test("a preview does not migrate a file", async () => {
  vi.stubEnv("AGENTMATIC_PREVIEW", "change");
  onTestFinished(() => void vi.unstubAllEnvs());
  await restoreReleasedFormat();
  const saver = await openSaver();
  await expect(saver.setup()).rejects.toThrow(errorWith("FailedPrecondition", {}, "AGENTMATIC_PREVIEW"));
  await expect(saver.identity()).rejects.toThrow(olderFormat(4));
  expect(await listOtherFiles()).toEqual([]);
});
