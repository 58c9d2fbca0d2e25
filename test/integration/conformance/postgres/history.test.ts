// Postgres prunes in many small statements under the head's lock. The thread must stay readable between them.
import { afterEach, beforeEach, expect, test } from "vitest";
import { plannerSettings } from "../../../../adapters/postgres/connection/session-settings.ts";
import { PostgresSaver, type PostgresSaverOptions } from "../../../../adapters/postgres/mod.ts";
import { statements } from "../../../../adapters/postgres/sql/statements.ts";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import type { Commit } from "../../../../src/storage/checkpoint/saver.ts";
import {
  admitAndClaim,
  admitRun,
  advanceHead,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  type HeldClaim,
  nextCommit,
  taskWrites,
  text,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { createDatabase } from "../../../support/postgres.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { PostgresFixture, PostgresProxy } from "./fixture.ts";
import { createLongThread } from "./long-thread.ts";

const longThreadCommits = isLong ? 100_000 : 20_000;

let fixture: PostgresFixture;

beforeEach(async () => {
  fixture = await PostgresFixture.open();
});
afterEach(() => fixture[Symbol.asyncDispose]());

/** These tests hold locks while they arrange a race, which can outlast any statement timeout on a busy machine. */
function openSaver(options: PostgresSaverOptions = {}): Promise<PostgresSaver> {
  return fixture.saver({ statementTimeoutMs: 0, ...options });
}

async function rowsOf(threadId: string): Promise<number[]> {
  const rows = await fixture.admin.unsafe(
    `SELECT seq::int FROM "${fixture.schema}".checkpoints WHERE thread_id = $1 ORDER BY seq`,
    [threadId],
  );
  return rows.map(({ seq }) => Number(seq));
}

test(`prunes a thread of ${longThreadCommits} commits in small statements that do not rescan it`, async () => {
  const saver = await openSaver({ connections: 1 });
  const { threadId } = await createLongThread(fixture, saver, longThreadCommits);
  await fixture.query(`CREATE TABLE $.batches (size int);
    CREATE FUNCTION $.record_batch() RETURNS trigger LANGUAGE plpgsql
      AS 'BEGIN INSERT INTO $.batches SELECT count(*) FROM deleted; RETURN NULL; END';
    CREATE TRIGGER record_batch AFTER DELETE ON $.checkpoints REFERENCING OLD TABLE AS deleted
      FOR EACH STATEMENT EXECUTE FUNCTION $.record_batch()`);
  const before = await saver.get(threadId, "");
  expect(Object.keys(before!.checkpoint.values)).toHaveLength(3);
  expect(await saver.prune({ threadId, beforeMs: longThreadCommits - 10 })).toBe(longThreadCommits - 12);
  expect(await saver.list({ threadId, limit: 1_000 })).toHaveLength(11);
  expect(await saver.prune({ threadId })).toBe(10);
  expect(await saver.get(threadId, "")).toEqual(before);
  expect(await rowsOf(threadId)).toEqual([1, longThreadCommits - 1, longThreadCommits]);
  const [left] = await fixture.query("SELECT count(*)::int AS n FROM $.writes");
  expect(left).toEqual({ n: 1 });

  const [batches] = await fixture.query("SELECT max(size) AS largest FROM $.batches");
  expect(batches?.largest).toBeLessThan(longThreadCommits / 10);
  // A backend reports its statistics when it exits.
  await saver.close();
  const rowsRead = await until(
    async () => {
      const [totals] = await fixture.query(`SELECT sum(n_tup_del) AS deleted, sum(seq_tup_read + idx_tup_fetch) AS read
        FROM pg_stat_all_tables WHERE relid IN ('$.checkpoints'::regclass, '$.writes'::regclass)`);
      return Number(totals?.deleted) > 2 * longThreadCommits - 10 && Number(totals?.read);
    },
    { what: "the statistics of both prunes" },
  );
  // About 8 rows are read per commit. Rescanning the thread for each batch would read at least 40.
  expect(rowsRead / longThreadCommits).toBeLessThan(15);
});

test("P3, P17: an admission aborts a concurrent prune and keeps the history", async () => {
  const saver = await openSaver();
  const { threadId } = await createLongThread(fixture, saver, 2_000);
  const release = await fixture.lockHead(threadId);
  const admitting = admitRun(saver, { threadId });
  await fixture.waitForBlocked(1);
  // The prune has read the index, and its first statement waits behind the admission.
  const pruning = saver.prune({ threadId }).catch((error: unknown) => error);
  await fixture.waitForBlocked(2);
  await release();
  const record = await admitting;
  expect(await pruning).toMatchObject({ code: "ThreadBusy" });
  expect(await rowsOf(threadId)).toHaveLength(1_999);
  const next = toHeldClaim(await saver.claim(claimRequest(record)), { count: 1 });
  await commitFinalStep(saver, next);
  expect(await saver.prune({ threadId })).toBe(1_999);
});

test("P3, P17: a prune that is aborted midway leaves the remaining checkpoints intact", async () => {
  const saver = await openSaver();
  const { threadId } = await createLongThread(fixture, saver, 1_000);
  const release = await fixture.lockHead(threadId);
  const pruning = saver.prune({ threadId }).catch((error: unknown) => error);
  await fixture.waitForBlocked(1);
  // The admission runs between the prune's first and second statements.
  const admitting = admitRun(saver, { threadId });
  await fixture.waitForBlocked(2);
  await release();
  await admitting;
  expect(await pruning).toMatchObject({ code: "ThreadBusy" });
  const left = await saver.list({ threadId, limit: 1_000 });
  expect(left.length).toBeLessThan(999);
  expect(left.length).toBeGreaterThan(1);
  expect(left[0]?.checkpoint.seq).toBe(1_000);
  for (const { checkpoint } of left) expect(Object.keys(checkpoint.values).length).toBeGreaterThan(0);
});

test("P17: a prune replans when the head changes between its statements", async () => {
  const saver = await openSaver();
  const { threadId } = await createLongThread(fixture, saver, 1_000);
  const release = await fixture.lockHead(threadId);
  const pruning = saver.prune({ threadId });
  await fixture.waitForBlocked(1);
  const touching = saver.touch(threadId, Number.MAX_SAFE_INTEGER);
  await fixture.waitForBlocked(2);
  await release();
  await touching;
  expect(await pruning).toBe(998);
  const second = await createLongThread(fixture, saver, 3_000);
  const counts = await Promise.all([
    saver.prune({ threadId: second.threadId, keepLast: 100 }),
    (await openSaver()).prune({ threadId: second.threadId, keepLast: 40 }),
  ]);
  expect(counts[0] + counts[1]).toBe(2_999 - 40);
  expect(await rowsOf(second.threadId)).toHaveLength(42);
});

test("P17: the second of two concurrent prunes applies keepLast to what the first one left", async () => {
  const saver = await openSaver();
  const { threadId } = await createLongThread(fixture, saver, 10);
  // Simulates a writer whose clock was behind.
  await fixture.query("UPDATE $.checkpoints SET at_ms = CASE WHEN seq IN (8, 9) THEN 1 ELSE 100 END");
  const release = await fixture.lockHead(threadId);
  const byAge = saver.prune({ threadId, beforeMs: 50 });
  await fixture.waitForBlocked(1);
  const byCount = saver.prune({ threadId, keepLast: 3 });
  await fixture.waitForBlocked(2);
  await release();
  expect(await Promise.all([byAge, byCount])).toEqual([2, 4]);
  const left = await saver.list({ threadId, limit: 10 });
  expect(left.map(({ checkpoint }) => checkpoint.seq)).toEqual([10, 7, 6]);
});

test("concurrent prunes of a long thread all finish and count each checkpoint once", async () => {
  const saver = await openSaver();
  const { threadId } = await createLongThread(fixture, saver, 6_000);
  const counts = await Promise.all(Array.from({ length: 6 }, () => saver.prune({ threadId })));
  expect(counts.reduce((sum, count) => sum + count)).toBe(5_998);
  expect(await rowsOf(threadId)).toEqual([1, 5_999, 6_000]);
});

test("a prune keeps only referenced values, and does not rewrite a fully referenced row", async () => {
  const saver = await openSaver();
  const held = await admitAndClaim(saver);
  const { threadId } = held;
  const big = () => bytes(Array.from({ length: 20_000 }, () => Math.random().toString(36)).join(""));
  await commitStep(saver, held, { checkpointId: "a", values: { big: big(), small: bytes("s") } });
  await commitStep(saver, held, { checkpointId: "b", values: { other: big() } });
  await commitFinalStep(saver, { ...held });
  const sizes = () =>
    fixture.query(`SELECT seq::int, octet_length(written) > 100000 AS large, hollow FROM $.checkpoints ORDER BY seq`);
  await fixture.query(
    `UPDATE $.checkpoints SET versions = convert_to('{"small":1,"other":2,"count":3}', 'UTF8') WHERE seq = 3`,
  );
  const toast = () =>
    fixture.query(
      `SELECT pg_relation_size(reltoastrelid)::int AS size FROM pg_class WHERE oid = '$.checkpoints'::regclass`,
    );
  const before = await toast();
  expect(await saver.prune({ threadId })).toBe(2);
  expect(await sizes()).toEqual([
    { seq: 1, large: false, hollow: true },
    { seq: 2, large: true, hollow: true },
    { seq: 3, large: false, hollow: false },
  ]);
  expect(await toast()).toEqual(before);
  expect(text((await saver.get(threadId, ""))?.checkpoint.values.small)).toBe("s");
});

test("P7: prune, deleteRun and expire return correct results after a lost response", async () => {
  await using network = await PostgresProxy.to(fixture.url);
  const saver = await openSaver({ url: network.url, connections: 1 });
  const make = async () => {
    const held = await admitAndClaim(saver, { createdAtMs: 1_000 });
    for (let n = 0; n < 4; n++) await commitStep(saver, held, { writes: [taskWrites(held, "t")] });
    await commitFinalStep(saver, held);
    return held;
  };
  /** Makes the call once beforehand to prepare its statements, so that the lost response is an actual result. */
  const withLostResponse = async <T>(call: (held: HeldClaim) => Promise<T>, nth: number): Promise<T> => {
    await call(await make());
    const held = await make();
    let responses = 0;
    network.onResponse = () => ++responses !== nth;
    const result = await call(held);
    network.onResponse = () => true;
    expect(responses).toBeGreaterThanOrEqual(nth);
    return result;
  };
  for (const nth of [1, 2, 3]) expect(await withLostResponse(({ threadId }) => saver.prune({ threadId }), nth)).toBe(4);
  for (const nth of [1, 2, 3, 4, 5]) await withLostResponse(({ runId }) => saver.deleteRun(runId), nth);
  const expireOld = () => saver.expire({ beforeMs: 2_000, limit: 1_000 });
  await expireOld();
  for (const nth of [1, 2]) expect(await withLostResponse(expireOld, nth)).toHaveLength(1);
  expect(await expireOld()).toEqual([]);
});

test("commits use heap-only updates, which do not write to the expiry index", async () => {
  const saver = await openSaver();
  const held = await admitAndClaim(saver, { createdAtMs: 1_700_000_000_000 });
  const step = async (atMs: number) => {
    const commit = nextCommit(held);
    const timestamped: Commit = { ...commit, checkpoint: { ...commit.checkpoint!, atMs } };
    expect(await saver.commit([timestamped])).toEqual([{ ok: true }]);
    advanceHead(held, timestamped);
  };
  for (let n = 0; n < 200; n++) await step(1_700_000_000_000 + n * 1_000);
  const updates = async () => {
    await fixture.query("SELECT pg_stat_force_next_flush()");
    const [row] = await fixture.query(
      `SELECT n_tup_upd::int AS all, n_tup_hot_upd::int AS hot FROM pg_stat_all_tables WHERE relid = '$.threads'::regclass`,
    );
    return row as { all: number; hot: number };
  };
  await saver.close();
  await expect.poll(async () => (await updates()).all).toBeGreaterThanOrEqual(201);
  const { all, hot } = await updates();
  expect(hot / all).toBeGreaterThan(0.95);
});

test("deleting two runs concurrently removes values that only they referenced", async () => {
  const url = await createDatabase();
  await using first = new PostgresSaver({ url, statementTimeoutMs: 0 });
  await using second = new PostgresSaver({ url, statementTimeoutMs: 0 });
  await first.setup();
  const graph = new StateGraph({ a: Annotation<string>(), b: Annotation<string>() })
    .addNode("rest", () => ({}))
    .addEdge(START, "rest")
    .compile({ name: "pair", checkpointer: first });
  for (let n = 0; n < 10; n++) {
    const threadId = `t${n}`;
    // The second run references the first one's value, and the third overwrites both.
    await graph.invoke({ a: "first" }, { threadId, runId: `${threadId}-1` });
    await graph.invoke({ b: "second" }, { threadId, runId: `${threadId}-2` });
    await graph.invoke({ a: "third", b: "third" }, { threadId, runId: `${threadId}-3` });
    await Promise.all([first.deleteRun(`${threadId}-1`), second.deleteRun(`${threadId}-2`)]);
    const left = await first.commits({ threadId, afterSeq: 0, limit: 100 });
    expect(left.map(({ checkpoint }) => checkpoint.runId)).toEqual([`${threadId}-3`, `${threadId}-3`]);
  }
});

test("finds live runs by index even if one thread owns all runs", async () => {
  const saver = await openSaver();
  await createLongThread(fixture, saver, 3);
  for (const statement of [
    `INSERT INTO $.runs SELECT 'old' || g, thread_id, 1 + g, status, revision, attempt, poison, owner, coordinator, lease,
      claimed_seq, base_set, base, cancel_requested, outcome, history FROM $.runs, generate_series(1, 20000) g`,
    "INSERT INTO $.specs SELECT 'old' || g, NULL, spec, input FROM $.specs, generate_series(1, 20000) g",
    "UPDATE $.threads SET tickets = 20001",
    "ANALYZE $.runs, $.specs, $.threads",
  ]) {
    await fixture.query(statement);
  }
  const { listThreadRuns } = statements(fixture.schema, false);
  const scans = await fixture.admin.begin(async (sql) => {
    for (const [name, value] of Object.entries(plannerSettings)) await sql.unsafe(`SET LOCAL ${name} = ${value}`);
    await sql.unsafe(`PREPARE listing AS ${listThreadRuns}`);
    const rows = await sql.unsafe("EXPLAIN (COSTS OFF) EXECUTE listing(NULL, NULL, NULL, NULL, NULL, NULL)");
    const lines = rows.map((row) => String(row["QUERY PLAN"]));
    return lines.flatMap((line, at) =>
      /Scan (using|on) (runs|specs)_/.test(line) ? [`${line} ${lines[at + 1]}`] : [],
    );
  });
  expect(scans.length).toBeGreaterThan(2);
  expect(scans.filter((scan) => !/Index Cond: \(+(run_id|thread_id) = /.test(scan))).toEqual([]);
});
