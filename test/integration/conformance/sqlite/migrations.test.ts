// setup() migrates old files, and older processes that still have them open get a clear error.
import { copyFile, mkdtemp, readdir, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { afterEach, beforeEach, expect, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { format, migrations } from "../../../../adapters/sqlite/sql/migrations.ts";
import { MemorySaver } from "../../../../src/checkpoint/memory/memory-saver.ts";
import { equal } from "../../../../src/testing/assert.ts";
import {
  admitAndClaim,
  admitRun,
  commitFinalStep,
  commitStep,
  requireRun,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { read, tellFirst, tellSecond, tellSteps, tellThird } from "../../../fixtures/sqlite/story.ts";
import { canonical } from "../../../simulation/model/canonical-result.ts";
import { errorWith } from "../error-with.ts";

const fixtures = join(import.meta.dirname, "../../../fixtures/sqlite");
let folder: string;
let path: string;
let savers: SqliteSaver[];

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-sqlite-"));
  path = join(folder, "store.db");
  savers = [];
});

afterEach(async () => {
  for (const saver of savers) await saver.close();
  await rm(folder, { recursive: true, force: true });
});

async function opened(file?: string): Promise<SqliteSaver> {
  if (file) await copyFile(join(fixtures, file), path);
  const saver = new SqliteSaver({ path });
  savers.push(saver);
  return saver;
}

async function told(): Promise<MemorySaver> {
  const memory = new MemorySaver({ region: "eu-west-1" });
  await tellFirst(memory);
  return memory;
}

test("every format has a fixture", async () => {
  const files = (await readdir(fixtures)).filter((name) => name.endsWith(".db"));
  for (let number = 1; number <= format; number++) expect(files).toContain(`format-${number}.db`);
  expect(migrations.length).toBe(format);
});

test("rejects a format 1 file until setup() migrates it, and then reads all its data", async () => {
  const before = await opened("format-1.db");
  await expect(before.head("asked")).rejects.toThrow(
    errorWith("FailedPrecondition", { reason: "older-format", format: 1 }),
  );
  const processes = await Promise.all(Array.from({ length: 5 }, () => opened()));
  await Promise.all(processes.map((saver) => saver.setup()));
  const saver = await opened();
  const memory = await told();
  equal(await read(saver), await read(memory), "the store's contents");
  expect(await saver.identity()).toMatchObject({ region: "eu-west-1", format });
  const plain = (one: SqliteSaver | MemorySaver) => one.commits({ threadId: "forked", afterSeq: 0, limit: 10 });
  equal(
    (await plain(saver)).map(({ checkpoint, ...row }) => ({ ...row, checkpoint: { ...checkpoint, atMs: undefined } })),
    await plain(memory),
    "commits",
  );
});

test("reads, prunes and expires a format 2 file", async () => {
  const saver = await opened("format-2.db");
  await saver.setup();
  const memory = new MemorySaver({ region: "eu-west-1" });
  await tellSecond(memory);
  expect(canonical(await read(saver))).toBe(canonical(await read(memory)));
  const gone: (readonly string[])[] = [];
  for (const one of [saver, memory]) {
    expect(await one.prune({ threadId: "long", beforeMs: 1_700_000_000_012 })).toBe(2);
    gone.push(await one.expire({ beforeMs: 1_700_000_000_012, limit: 10 }));
  }
  expect(gone[0]).toEqual(gone[1]);
  expect(canonical(await read(saver))).toBe(canonical(await read(memory)));
});

test.each([
  { number: 3, tell: tellThird },
  { number: 4, tell: tellSteps },
])("reads a format $number file", async ({ number, tell }) => {
  const saver = await opened(`format-${number}.db`);
  await saver.setup();
  const memory = new MemorySaver({ region: "eu-west-1" });
  await tell(memory);
  expect(canonical(await read(saver))).toBe(canonical(await read(memory)));
});

test("a migrated file supports commits, pruning and deletion", async () => {
  const saver = await opened("format-1.db");
  await saver.setup();
  const memory = await told();
  for (const one of [saver, memory]) {
    await expect(one.prune({ threadId: "in-flight" })).rejects.toMatchObject({ code: "ThreadBusy" });
    expect(await one.prune({ threadId: "forked" })).toBe(4);
    await one.deleteRun("asked-1");
    const record = await requireRun(one, "flying-1");
    const request = {
      threadId: "in-flight",
      runId: "flying-1",
      attempt: 1,
      owner: "w",
      nonce: "another one".repeat(2),
    };
    const holding = toHeldClaim(await one.claim(request), { n: 1 });
    expect(holding.fence.epoch).toBe(2);
    expect(record.state.owner).toBe("worker");
    await commitStep(one, holding, { checkpointId: "b" });
  }
  const [mine, theirs] = [await read(saver), await read(memory)];
  const shown = (all: Record<string, unknown>) =>
    ["forked, ", "forked, , current", "asked, "].map((name) =>
      (Array.isArray(all[name]) ? all[name] : [all[name]]).map(({ checkpoint, writes }) => ({
        ...checkpoint,
        atMs: undefined,
        writes,
      })),
    );
  equal(shown(mine), shown(theirs), "pruned threads");
  expect(await saver.head("deleted")).toBeUndefined();
  const again = await admitAndClaim(saver, { threadId: "deleted" });
  expect(again.fence.epoch).toBe(3);
});

test("format 1 commits inherit their run's timestamp, and threads that of their last run", async () => {
  const saver = await opened("format-1.db");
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
  await (await opened()).setup();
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
  const saver = await opened();
  await saver.setup();
  const holding = await admitAndClaim(saver);
  const later = new DatabaseSync(path);
  later.exec(`UPDATE agentmatic_meta SET value = '${format + 1}' WHERE name = 'format'`);
  const [result] = await saver.commit([
    { fence: holding.fence, expectedHead: null, commitId: "late", seq: 1, checkpoint: undefined } as never,
  ]);
  expect(result).toMatchObject({ ok: false, error: { code: "FailedPrecondition" } });
  await expect(saver.head(holding.threadId)).rejects.toThrow(
    errorWith("FailedPrecondition", { reason: "newer-format", format: format + 1 }),
  );
  await expect(admitRun(saver)).rejects.toMatchObject({ code: "FailedPrecondition" });
  later.exec(`UPDATE agentmatic_meta SET value = '${format}' WHERE name = 'format'`);
  later.close();
  expect(await saver.head(holding.threadId)).toBeUndefined();
  await commitFinalStep(saver, holding);
});

test("a new file omits the insert triggers that block format 1 processes", async () => {
  await (await opened()).setup();
  const db = new DatabaseSync(path);
  expect(db.prepare("SELECT name FROM sqlite_schema WHERE type = 'trigger' AND sql LIKE '%INSERT ON%'").all()).toEqual(
    [],
  );
  db.close();
});
