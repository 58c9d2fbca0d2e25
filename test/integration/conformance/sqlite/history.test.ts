// Pruning and expiry on SQLite: disk space, index use, corruption and concurrency.
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { SqliteSaver, type SqliteSaverOptions } from "../../../../adapters/sqlite/mod.ts";
import { selectExpired } from "../../../../adapters/sqlite/sql/statements.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { assertOk } from "../../../../src/testing/assert.ts";
import {
  admitAndClaim,
  advanceHead,
  bytes,
  commitFinalStep,
  type HeldClaim,
  nextCommit,
  taskWrites,
} from "../../../../src/testing/conformance/fixtures.ts";
import { createDataDirectory } from "../../../support/data-directory.ts";

let folder: string;
let path: string;
let db: DatabaseSync;
let savers: SqliteSaver[];

beforeEach(async () => {
  folder = createDataDirectory("sqlite");
  path = join(folder, "store.db");
  savers = [];
  await openSaver();
  db = new DatabaseSync(path);
});

afterEach(async () => {
  for (const saver of savers) await saver.close();
  db.close();
  await rm(folder, { recursive: true, force: true });
});

async function openSaver(options: Partial<SqliteSaverOptions> = {}): Promise<SqliteSaver> {
  const saver = new SqliteSaver({ path, ...options });
  savers.push(saver);
  await saver.setup();
  return saver;
}

/** Creates a thread with one value that every step overwrites and one that only the first step writes. */
async function seedThread(saver: Saver, steps: number, threadId?: string): Promise<HeldClaim> {
  const held = await admitAndClaim(saver, threadId === undefined ? {} : { threadId });
  for (let step = 1; step <= steps; step++) {
    const big = bytes(`${step}`.padEnd(20_000, "x"));
    const writes = [taskWrites(held, `task ${step}`)];
    const commit = nextCommit(held, { writes, values: step === 1 ? { big, kept: bytes("kept") } : { big } });
    assertOk(await saver.commit([commit]));
    advanceHead(held, commit);
  }
  await commitFinalStep(saver, held);
  return held;
}

const pages = (name: "page_count" | "freelist_count") => Number(db.prepare(`PRAGMA ${name}`).get()?.[name]);

test("reuses the pages that a prune frees, and VACUUM reclaims them", async () => {
  const saver = await openSaver();
  const empty = pages("page_count");
  const { threadId } = await seedThread(saver, 50);
  const full = pages("page_count");
  const before = pages("freelist_count");
  expect(await saver.prune({ threadId })).toBe(50);
  const left = db.prepare(
    "SELECT (SELECT count(*) FROM agentmatic_remains) AS n, count(*) AS writes FROM agentmatic_writes",
  );
  // The last checkpoint references two older values. The first superstep's write belongs to no checkpoint, so it stays
  // until the thread is deleted.
  expect(left.get()).toEqual({ n: 2, writes: 1 });
  const free = pages("freelist_count") - before;
  expect(free).toBeGreaterThan(48 * 2);
  expect(pages("page_count") - full).toBeLessThan(5);
  await seedThread(saver, 30);
  expect(pages("page_count") - full).toBeLessThan(5);
  db.exec("VACUUM");
  expect(pages("page_count") - empty).toBeLessThan((full - empty) * 0.63);
  expect((await saver.get(threadId, ""))?.checkpoint.values.kept).toEqual(bytes("kept"));
});

test("a prune of corrupt data changes nothing and fails no other call in its transaction", async () => {
  const saver = await openSaver();
  const { threadId } = await seedThread(saver, 5);
  db.exec("UPDATE agentmatic_checkpoints SET changed = substr(changed, 1, 12) WHERE seq = 1");
  const rows = () => db.prepare("SELECT count(*) AS n FROM agentmatic_checkpoints").get();
  const before = rows();
  const [pruned, beat] = await Promise.allSettled([saver.prune({ threadId }), saver.beat("me")]);
  expect(pruned).toMatchObject({ status: "rejected", reason: { code: "DataLoss" } });
  expect(beat).toEqual({ status: "fulfilled", value: 1 });
  expect(rows()).toEqual(before);
  expect(db.prepare("SELECT count(*) AS n FROM agentmatic_remains").get()).toEqual({ n: 0 });
});

test("finds expired threads by index", async () => {
  const plan = db.prepare(`EXPLAIN QUERY PLAN ${selectExpired}`).all(1, 1);
  expect(JSON.stringify(plan)).toContain("agentmatic_threads_touched (touched<?)");
});

test("looks up an unknown namespace by index", async () => {
  const { threadId } = await seedThread(await openSaver(), 3);
  const reader = await openSaver();
  using prepare = vi.spyOn(DatabaseSync.prototype, "prepare");
  expect(await reader.get(threadId, "new")).toBeUndefined();
  const queries = prepare.mock.calls
    .map(([text]) => text)
    .filter((text) => text.includes("agentmatic_checkpoints") && !text.includes("agentmatic_threads"));
  const plans = queries.map((text) => JSON.stringify(db.prepare(`EXPLAIN QUERY PLAN ${text}`).all(1, "new")));
  expect(plans).toEqual([expect.stringContaining("agentmatic_checkpoints_name (thread=? AND ns=?)")]);
});

test("expiry never deletes a run that is admitted concurrently", async () => {
  const sweeper = await openSaver();
  const other = await openSaver();
  for (const threadId of ["a", "b", "c"]) await seedThread(sweeper, 1, threadId);
  const expiring = sweeper.expire({ beforeMs: Number.MAX_SAFE_INTEGER, limit: 10 });
  const admitting = admitAndClaim(other, { threadId: "b" });
  const [expired, held] = await Promise.all([expiring, admitting]);
  expect(["a", "c"].every((id) => expired.includes(id))).toBe(true);
  // Either the admission came first and the history was kept, or the run started on an empty thread.
  expect(held.head.seq).toBe(expired.includes("b") ? 0 : 2);
  await commitFinalStep(other, held);
});
