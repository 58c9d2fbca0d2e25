// Deleting a large thread is atomic. The tests pause a deletion midway by locking one of its rows.
import postgres from "postgres";
import { afterEach, beforeEach, expect, test } from "vitest";
import { PostgresSaver, type PostgresSaverOptions } from "../../../../adapters/postgres/mod.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import {
  admitAndClaim,
  admitRun,
  claimRequest,
  commitFinalStep,
  taskWrites,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { PostgresFixture, PostgresProxy } from "./fixture.ts";
import { createLongThread, insertEarlierRuns } from "./long-thread.ts";

let fixture: PostgresFixture;

beforeEach(async () => {
  fixture = await PostgresFixture.open();
});
afterEach(() => fixture[Symbol.asyncDispose]());

const noRows = { checkpoints: 0, writes: 0, runs: 0, specs: 0 };
const allRows = { checkpoints: 2_499, writes: 2_498, runs: 2_501, specs: 2_501 };
const middleRows = { checkpoints: "seq = 1200", writes: "checkpoint_id = 'c2000'", runs: "ticket = -1200" };
const laterMs = Date.UTC(3000, 0);

async function counts(): Promise<unknown> {
  const each = Object.keys(noRows).map((table) => `(SELECT count(*)::int FROM $.${table}) AS ${table}`);
  return (await fixture.query(`SELECT ${each}`))[0];
}

/** A paused deletion can outlast any statement timeout on a busy machine. */
function openSaver(options: PostgresSaverOptions = {}): Promise<PostgresSaver> {
  return fixture.saver({ statementTimeoutMs: 0, ...options });
}

async function createLargeThread(options: PostgresSaverOptions = {}) {
  const saver = await openSaver(options);
  const { threadId, runId } = await createLongThread(fixture, saver, 2_500);
  await insertEarlierRuns(fixture, runId, 2_500);
  return { saver, threadId };
}

async function pauseDeletion(threadId: string, table: keyof typeof middleRows, call: () => Promise<unknown>) {
  const release = await fixture.lock(table, threadId, middleRows[table]);
  const outcome = call().catch((error: unknown) => error);
  const [pid] = await fixture.waitForBlocked(1);
  return { pid: pid!, outcome, resume: () => release().then(() => outcome) };
}

function expire(saver: PostgresSaver): Promise<readonly string[]> {
  return saver.expire({ beforeMs: laterMs, limit: 10 });
}

test.for(["deleteThread", "expire"])(
  "%s deletes a long thread with many runs and keeps other threads",
  async (method) => {
    const { saver, threadId: other } = await createLargeThread();
    await saver.touch(other, laterMs);
    const { threadId, runId } = await createLongThread(fixture, saver, 20_000);
    await insertEarlierRuns(fixture, runId, 5_000);
    if (method === "deleteThread") await saver.deleteThread(threadId);
    else expect(await expire(saver)).toEqual([threadId]);
    expect(await counts()).toEqual(allRows);
    expect(await saver.head(threadId)).toBeUndefined();
    await commitFinalStep(saver, await admitAndClaim(saver, { threadId }));
    expect(await saver.head(threadId)).toMatchObject({ seq: 1 });
  },
);

test.for(["checkpoints", "writes", "runs"] as const)(
  "P3: admits a run without waiting while the %s are being deleted, and keeps the whole thread",
  async (table) => {
    const { saver, threadId } = await createLargeThread({ connections: 1 });
    const { resume } = await pauseDeletion(threadId, table, () => saver.deleteThread(threadId));
    expect(await counts()).toEqual(allRows);
    await admitRun(saver, { threadId });
    expect(await resume()).toMatchObject({ code: "ThreadBusy" });
    expect(await counts()).toEqual({ ...allRows, runs: allRows.runs + 1, specs: allRows.specs + 1 });
  },
);

test("also deletes a run that starts and finishes during the deletion", async () => {
  const { saver, threadId } = await createLargeThread();
  const { resume } = await pauseDeletion(threadId, "runs", () => saver.deleteThread(threadId));
  await commitFinalStep(saver, await admitAndClaim(saver, { threadId }));
  expect(await resume()).toBeUndefined();
  expect(await counts()).toEqual(noRows);
});

test("a write that is blocked by a deletion eventually succeeds", async () => {
  const { saver, threadId } = await createLargeThread();
  const { resume } = await pauseDeletion(threadId, "runs", () => saver.deleteThread(threadId));
  const held = toHeldClaim(await saver.claim(claimRequest(await admitRun(saver, { threadId }))), {});
  const writing = saver.putWrites([{ fence: held.fence, writes: [taskWrites(held, "t")] }]);
  await fixture.waitForBlocked(2);
  expect(await resume()).toMatchObject({ code: "ThreadBusy" });
  expect(await writing).toEqual([{ ok: true }]);
  expect(await counts()).toMatchObject({ checkpoints: allRows.checkpoints, writes: allRows.writes });
});

test("keeps a thread that is touched while it expires", async () => {
  const { saver, threadId } = await createLargeThread();
  const { resume } = await pauseDeletion(threadId, "runs", () => expire(saver));
  await saver.touch(threadId, laterMs);
  expect(await resume()).toEqual([]);
  expect(await counts()).toEqual(allRows);
});

test("a cancelled deletion removes nothing", async () => {
  const { saver, threadId } = await createLargeThread();
  const { pid, outcome, resume } = await pauseDeletion(threadId, "runs", () => saver.deleteThread(threadId));
  await fixture.admin`SELECT pg_cancel_backend(${pid})`;
  expect(await outcome).toMatchObject({ code: "DeadlineExceeded" });
  expect(await counts()).toEqual(allRows);
  await resume();
  await saver.deleteThread(threadId);
  expect(await counts()).toEqual(noRows);
});

test.for(["deleteThread", "expire"])("%s may exceed the statement timeout", async (method) => {
  const { threadId } = await createLargeThread();
  // The sleep outlasts the timeout and the client's margin. A sequence also counts deletions that roll back.
  await fixture.query(`CREATE SEQUENCE $.deletions;
    CREATE FUNCTION $.slow() RETURNS trigger LANGUAGE plpgsql
      AS 'BEGIN PERFORM nextval(''$.deletions''); PERFORM pg_sleep(1.6); RETURN OLD; END';
    CREATE TRIGGER slow BEFORE DELETE ON $.checkpoints FOR EACH ROW WHEN (OLD.seq = 7) EXECUTE FUNCTION $.slow()`);
  const startedDeletions = () => fixture.query("SELECT last_value::int AS count FROM $.deletions WHERE is_called");
  await using saver = new PostgresSaver({ url: fixture.url, schema: fixture.schema, statementTimeoutMs: 500 });
  // On a busy machine, the ordinary statements before the deletion may time out. Only those are retried.
  for (let isDone = false; !isDone; ) {
    try {
      await (method === "deleteThread" ? saver.deleteThread(threadId) : expire(saver));
      isDone = true;
    } catch (error) {
      if (!AgentmaticError.is(error, "DeadlineExceeded") || (await startedDeletions()).length > 0) throw error;
    }
  }
  expect(await startedDeletions()).toEqual([{ count: 1 }]);
  expect(await counts()).toEqual(noRows);
});

test("P7: expire() returns the thread's ID even if its connection is cut midway", async () => {
  await using network = await PostgresProxy.to(fixture.url);
  const { saver, threadId } = await createLargeThread({ url: network.url });
  const { resume } = await pauseDeletion(threadId, "writes", () => expire(saver));
  network.cut();
  expect(await resume()).toEqual([threadId]);
  expect(await counts()).toEqual(noRows);
});

test("P7: a deletion retried after a lost response keeps a recreated thread", async () => {
  await using network = await PostgresProxy.to(fixture.url);
  const { saver, threadId } = await createLargeThread({ url: network.url });
  const other = await openSaver();
  const { resume } = await pauseDeletion(threadId, "runs", () => saver.deleteThread(threadId));
  const restoreNetwork = await network.refuse();
  const outcome = resume();
  await until(async () => (await other.head(threadId)) === undefined, { what: "the thread to be deleted" });
  await commitFinalStep(other, await admitAndClaim(other, { threadId }));
  await restoreNetwork();
  expect(await outcome).toBeUndefined();
  expect(await counts()).toMatchObject({ checkpoints: 1, runs: 1 });
});

test("other calls on a thread that is being deleted do not block on the server", async () => {
  const { saver, threadId } = await createLargeThread();
  const second = await openSaver({ connections: 1 });
  const { resume } = await pauseDeletion(threadId, "runs", () => expire(saver));
  const deleting = second.deleteThread(threadId);
  expect(await expire(second)).toEqual([]);
  await expect(second.prune({ threadId })).rejects.toThrow(errorWith("Unavailable", { reason: "being-deleted" }));
  expect(await resume()).toEqual([threadId]);
  await deleting;
});

test("deletes large threads one at a time across clients", async () => {
  const { saver, threadId } = await createLargeThread();
  const second = await createLargeThread();
  const { resume } = await pauseDeletion(threadId, "runs", () => saver.deleteThread(threadId));
  const deleting = second.saver.deleteThread(second.threadId);
  expect(await expire(second.saver)).toEqual([]);
  expect(await counts()).toMatchObject({ checkpoints: 2 * allRows.checkpoints });
  expect(await resume()).toBeUndefined();
  await deleting;
  expect(await counts()).toEqual(noRows);
});

test("rejects a claim or update of a finished run without waiting for its row lock", async () => {
  const saver = await openSaver();
  const { threadId, runId } = await createLongThread(fixture, saver, 3);
  const record = (await saver.getRun(runId))!;
  await fixture.lock("runs", threadId);
  await expect(saver.claim(claimRequest(record))).rejects.toMatchObject({ code: "StaleAttempt" });
  await expect(saver.updateRun(runId, record.state)).rejects.toMatchObject({ code: "Conflict" });
});

test("a deletion does not block a shared pool", async () => {
  const sql = postgres(fixture.url, { max: 1, onnotice: () => {} });
  const { saver, threadId } = await createLargeThread({ sql, shareConnections: true });
  const { resume } = await pauseDeletion(threadId, "runs", () => saver.deleteThread(threadId));
  await commitFinalStep(saver, await admitAndClaim(saver));
  expect(await resume()).toBeUndefined();
  await sql.end();
});

test("also deletes the given active run and its concurrent writes", async () => {
  const { saver, threadId } = await createLargeThread();
  const held = await admitAndClaim(saver, { threadId });
  const { resume } = await pauseDeletion(threadId, "runs", () => saver.deleteThread(threadId, held.runId));
  expect(await saver.putWrites([{ fence: held.fence, writes: [taskWrites(held, "late")] }])).toEqual([{ ok: true }]);
  expect(await resume()).toBeUndefined();
  expect(await counts()).toEqual(noRows);
});

test("treats a thread with few but large rows as large", async () => {
  const saver = await openSaver();
  const { threadId } = await createLongThread(fixture, saver, 1_300);
  await fixture.query("UPDATE $.checkpoints SET body = convert_to(repeat('x', 4000000), 'UTF8') WHERE seq <= 10");
  const { resume } = await pauseDeletion(threadId, "checkpoints", () => saver.deleteThread(threadId));
  await fixture.query("SELECT FROM $.threads FOR UPDATE NOWAIT");
  expect(await resume()).toBeUndefined();
  expect(await counts()).toEqual(noRows);
});
