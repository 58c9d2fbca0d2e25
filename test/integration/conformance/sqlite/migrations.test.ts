// setup() migrates old files, and older processes that still have them open get a clear error.
import { copyFile, readdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { format, migrations } from "../../../../adapters/sqlite/sql/migrations.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { equal } from "../../../../src/testing/assert.ts";
import {
  admitAndClaim,
  admitRun,
  commitFinalStep,
  commitStep,
  requireRun,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import {
  dumpStore,
  seedFormat1,
  seedFormat2,
  seedFormat3,
  seedPlainSteps,
} from "../../../fixtures/sqlite/sample-data.ts";
import { canonical } from "../../../simulation/model/canonical-result.ts";
import { createDataDirectory } from "../../../support/data-directory.ts";
import { errorWith } from "../../../support/error-matchers.ts";

const fixtures = join(import.meta.dirname, "../../../fixtures/sqlite");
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

async function openSaver(file?: string): Promise<SqliteSaver> {
  if (file) await copyFile(join(fixtures, file), path);
  const saver = new SqliteSaver({ path });
  savers.push(saver);
  return saver;
}

async function createReference(): Promise<MemorySaver> {
  const memory = new MemorySaver({ region: "eu-west-1" });
  await seedFormat1(memory);
  return memory;
}

test("every format has a fixture", async () => {
  const files = (await readdir(fixtures)).filter((name) => name.endsWith(".db"));
  for (let number = 1; number <= format; number++) expect(files).toContain(`format-${number}.db`);
  expect(migrations.length).toBe(format);
});

test("rejects a format 1 file until setup() migrates it, and then reads all its data", async () => {
  const before = await openSaver("format-1.db");
  await expect(before.head("asked")).rejects.toThrow(
    errorWith("FailedPrecondition", { reason: "older-format", format: 1 }),
  );
  const processes = await Promise.all(Array.from({ length: 5 }, () => openSaver()));
  await Promise.all(processes.map((saver) => saver.setup()));
  const saver = await openSaver();
  const memory = await createReference();
  equal(await dumpStore(saver), await dumpStore(memory), "the store's contents");
  expect(await saver.identity()).toMatchObject({ region: "eu-west-1", format });
  const readCommits = (store: SqliteSaver | MemorySaver) =>
    store.commits({ threadId: "forked", afterSeq: 0, limit: 10 });
  equal(
    (await readCommits(saver)).map(({ checkpoint, ...row }) => ({
      ...row,
      checkpoint: { ...checkpoint, atMs: undefined },
    })),
    await readCommits(memory),
    "commits",
  );
});

test("reads, prunes and expires a format 2 file", async () => {
  const saver = await openSaver("format-2.db");
  await saver.setup();
  const memory = new MemorySaver({ region: "eu-west-1" });
  await seedFormat2(memory);
  expect(canonical(await dumpStore(saver))).toBe(canonical(await dumpStore(memory)));
  const expired: (readonly string[])[] = [];
  for (const store of [saver, memory]) {
    expect(await store.prune({ threadId: "long", beforeMs: 1_700_000_000_012 })).toBe(2);
    expired.push(await store.expire({ beforeMs: 1_700_000_000_012, limit: 10 }));
  }
  expect(expired[0]).toEqual(expired[1]);
  expect(canonical(await dumpStore(saver))).toBe(canonical(await dumpStore(memory)));
});

test.each([
  { number: 3, seed: seedFormat3 },
  { number: 4, seed: seedPlainSteps },
])("reads a format $number file", async ({ number, seed }) => {
  const saver = await openSaver(`format-${number}.db`);
  await saver.setup();
  const memory = new MemorySaver({ region: "eu-west-1" });
  await seed(memory);
  expect(canonical(await dumpStore(saver))).toBe(canonical(await dumpStore(memory)));
});

test("a migrated file supports commits, pruning and deletion", async () => {
  const saver = await openSaver("format-1.db");
  await saver.setup();
  const memory = await createReference();
  for (const store of [saver, memory]) {
    await expect(store.prune({ threadId: "in-flight" })).rejects.toMatchObject({ code: "ThreadBusy" });
    expect(await store.prune({ threadId: "forked" })).toBe(4);
    await store.deleteRun("asked-1");
    const record = await requireRun(store, "flying-1");
    const request = {
      threadId: "in-flight",
      runId: "flying-1",
      attempt: 1,
      owner: "w",
      nonce: "another one".repeat(2),
    };
    const held = toHeldClaim(await store.claim(request), { n: 1 });
    expect(held.fence.epoch).toBe(2);
    expect(record.state.owner).toBe("worker");
    await commitStep(store, held, { checkpointId: "b" });
  }
  const [actual, expected] = [await dumpStore(saver), await dumpStore(memory)];
  const selectPruned = (all: Record<string, unknown>) =>
    ["forked, ", "forked, , current", "asked, "].map((name) =>
      (Array.isArray(all[name]) ? all[name] : [all[name]]).map(({ checkpoint, writes }) => ({
        ...checkpoint,
        atMs: undefined,
        writes,
      })),
    );
  equal(selectPruned(actual), selectPruned(expected), "pruned threads");
  expect(await saver.head("deleted")).toBeUndefined();
  const again = await admitAndClaim(saver, { threadId: "deleted" });
  expect(again.fence.epoch).toBe(3);
});

test("format 1 commits inherit their run's timestamp, and threads that of their last run", async () => {
  const saver = await openSaver("format-1.db");
  await saver.setup();
  expect(await saver.prune({ threadId: "forked", beforeMs: 1_700_000_000_000 })).toBe(0);
  expect(await saver.expire({ beforeMs: 1_700_000_000_000, limit: 10 })).toEqual([]);
  expect(await saver.prune({ threadId: "forked", beforeMs: 1_700_000_000_001 })).toBe(4);
  expect(await saver.expire({ beforeMs: 1_700_000_000_001, limit: 10 })).toEqual(["asked", "forked"]);
});

test("a format 1 process cannot write to a file that was migrated while it was open", async () => {
  await copyFile(join(fixtures, "format-1.db"), path);
  const old = new DatabaseSync(path);
  const head = "SELECT seq FROM agentmatic_threads WHERE thread = 'in-flight'";
  // Format 1 wrote the head first and then the checkpoint.
  const commit = () => {
    old.exec("BEGIN IMMEDIATE");
    try {
      old.exec("UPDATE agentmatic_threads SET commit_id = 'late', seq = seq + 1 WHERE thread = 'in-flight'");
      old.exec(`INSERT INTO agentmatic_checkpoints
        (thread, seq, ns, checkpoint_id, parent_id, run_id, step, epoch, versions, body, changed)
        VALUES (3, 2, '', 'late', NULL, 'flying-1', 2, 1, '{}', x'01', x'01')`);
      old.exec("COMMIT");
    } catch (error) {
      old.exec("ROLLBACK");
      throw error;
    }
  };
  const before = old.prepare(head).get();
  await (await openSaver()).setup();
  // 1811 is SQLITE_CONSTRAINT_TRIGGER.
  const abortedByTrigger = expect.objectContaining({ errcode: 1811 });
  expect(commit).toThrow(abortedByTrigger);
  expect(old.prepare(head).get()).toEqual(before);
  expect(() =>
    old.exec("INSERT INTO agentmatic_threads (thread, epoch, nonce, seq, tickets) VALUES ('new', 0, '', 0, 0)"),
  ).toThrow(abortedByTrigger);
  old.close();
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

test("a new file omits the insert triggers that block format 1 processes", async () => {
  await (await openSaver()).setup();
  const db = new DatabaseSync(path);
  expect(db.prepare("SELECT name FROM sqlite_schema WHERE type = 'trigger' AND sql LIKE '%INSERT ON%'").all()).toEqual(
    // This one only marks the search terms that 0.2 writes.
    [{ name: "agentmatic_thread_terms_outdated" }],
  );
  db.close();
});

test("a preview does not migrate a file", async () => {
  vi.stubEnv("AGENTMATIC_PREVIEW", "change");
  onTestFinished(() => void vi.unstubAllEnvs());
  const saver = await openSaver("format-1.db");
  await expect(saver.setup()).rejects.toThrow(errorWith("FailedPrecondition", {}, "AGENTMATIC_PREVIEW"));
  await expect(saver.identity()).rejects.toThrow(errorWith("FailedPrecondition", { format: 1 }));
});
