// Deleting a large thread is atomic. The tests pause a deletion midway by locking one of its rows.
import postgres from "postgres";
import { afterEach, beforeEach, expect, test } from "vitest";
import type { PostgresSaver, PostgresSaverOptions } from "../../../../adapters/postgres/mod.ts";
import {
  admitAndClaim,
  admitRun,
  claimRequest,
  commitFinalStep,
  taskWrites,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { until } from "../../../support/wait.ts";
import { errorWith } from "../error-with.ts";
import { Network, Stage } from "./fixture.ts";
import { earlierRuns, longThread } from "./long-thread.ts";

let stage: Stage;

beforeEach(async () => {
  stage = await Stage.open();
});
afterEach(() => stage[Symbol.asyncDispose]());

const none = { checkpoints: 0, writes: 0, runs: 0, specs: 0 };
const whole = { checkpoints: 2_499, writes: 2_498, runs: 2_501, specs: 2_501 };
const middles = { checkpoints: "seq = 1200", writes: "checkpoint_id = 'c2000'", runs: "ticket = -1200" };
const laterMs = Date.UTC(3000, 0);

async function counts(): Promise<unknown> {
  const each = Object.keys(none).map((table) => `(SELECT count(*)::int FROM $.${table}) AS ${table}`);
  return (await stage.rows(`SELECT ${each}`))[0];
}

async function large(options: PostgresSaverOptions = {}) {
  const saver = await stage.saver({ statementTimeoutMs: 10_000, ...options });
  const { threadId, runId } = await longThread(stage, saver, 2_500);
  await earlierRuns(stage, runId, 2_500);
  return { saver, threadId };
}

async function heldUp(threadId: string, table: keyof typeof middles, call: () => Promise<unknown>) {
  const release = await stage.lock(table, threadId, middles[table]);
  const outcome = call().catch((error: unknown) => error);
  const [pid] = await stage.waiting(1);
  return { pid: pid!, outcome, goOn: () => release().then(() => outcome) };
}

function expire(saver: PostgresSaver): Promise<readonly string[]> {
  return saver.expire({ beforeMs: laterMs, limit: 10 });
}

test.for(["deleteThread", "expire"])("%s deletes a long thread with many runs and keeps other threads", async (way) => {
  const { saver, threadId: other } = await large({ statementTimeoutMs: 1_000 });
  await saver.touch(other, laterMs);
  const { threadId, runId } = await longThread(stage, saver, 20_000);
  await earlierRuns(stage, runId, 5_000);
  if (way === "deleteThread") await saver.deleteThread(threadId);
  else expect(await expire(saver)).toEqual([threadId]);
  expect(await counts()).toEqual(whole);
  expect(await saver.head(threadId)).toBeUndefined();
  await commitFinalStep(saver, await admitAndClaim(saver, { threadId }));
  expect(await saver.head(threadId)).toMatchObject({ seq: 1 });
});

test.for(["checkpoints", "writes", "runs"] as const)(
  "P3: admits a run without waiting while the %s are being deleted, and keeps the whole thread",
  async (table) => {
    const { saver, threadId } = await large({ connections: 1 });
    const { goOn } = await heldUp(threadId, table, () => saver.deleteThread(threadId));
    expect(await counts()).toEqual(whole);
    await admitRun(saver, { threadId });
    expect(await goOn()).toMatchObject({ code: "ThreadBusy" });
    expect(await counts()).toEqual({ ...whole, runs: whole.runs + 1, specs: whole.specs + 1 });
  },
);

test("also deletes a run that starts and finishes during the deletion", async () => {
  const { saver, threadId } = await large();
  const { goOn } = await heldUp(threadId, "runs", () => saver.deleteThread(threadId));
  await commitFinalStep(saver, await admitAndClaim(saver, { threadId }));
  expect(await goOn()).toBeUndefined();
  expect(await counts()).toEqual(none);
});

test("a write that is blocked by a deletion eventually succeeds", async () => {
  const { saver, threadId } = await large();
  const { goOn } = await heldUp(threadId, "runs", () => saver.deleteThread(threadId));
  const holding = toHeldClaim(await saver.claim(claimRequest(await admitRun(saver, { threadId }))), {});
  const writing = saver.putWrites([{ fence: holding.fence, writes: [taskWrites(holding, "t")] }]);
  await stage.waiting(2);
  expect(await goOn()).toMatchObject({ code: "ThreadBusy" });
  expect(await writing).toEqual([{ ok: true }]);
  expect(await counts()).toMatchObject({ checkpoints: whole.checkpoints, writes: whole.writes });
});

test("keeps a thread that is touched while it expires", async () => {
  const { saver, threadId } = await large();
  const { goOn } = await heldUp(threadId, "runs", () => expire(saver));
  await saver.touch(threadId, laterMs);
  expect(await goOn()).toEqual([]);
  expect(await counts()).toEqual(whole);
});

test("a cancelled deletion removes nothing", async () => {
  const { saver, threadId } = await large();
  const { pid, outcome, goOn } = await heldUp(threadId, "runs", () => saver.deleteThread(threadId));
  await stage.admin`SELECT pg_cancel_backend(${pid})`;
  expect(await outcome).toMatchObject({ code: "DeadlineExceeded" });
  expect(await counts()).toEqual(whole);
  await goOn();
  await saver.deleteThread(threadId);
  expect(await counts()).toEqual(none);
});

test("a deletion may exceed the statement timeout", async () => {
  const { saver, threadId } = await large({ statementTimeoutMs: 500 });
  await stage.rows(`CREATE FUNCTION $.slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(1.6); RETURN OLD; END';
    CREATE TRIGGER slow BEFORE DELETE ON $.checkpoints FOR EACH ROW WHEN (OLD.seq = 7) EXECUTE FUNCTION $.slow()`);
  await saver.deleteThread(threadId);
  expect(await counts()).toEqual(none);
});

test("P7: expire() returns the thread's ID even if its connection is cut midway", async () => {
  await using network = await Network.to(stage.url);
  const { saver, threadId } = await large({ url: network.url });
  const { goOn } = await heldUp(threadId, "writes", () => expire(saver));
  network.cut();
  expect(await goOn()).toEqual([threadId]);
  expect(await counts()).toEqual(none);
});

test("P7: a deletion retried after a lost response keeps a recreated thread", async () => {
  await using network = await Network.to(stage.url);
  const { saver, threadId } = await large({ url: network.url });
  const other = await stage.saver();
  const { goOn } = await heldUp(threadId, "runs", () => saver.deleteThread(threadId));
  const comeBack = await network.refuse();
  const outcome = goOn();
  await until(async () => (await other.head(threadId)) === undefined, { what: "the thread to be deleted" });
  await commitFinalStep(other, await admitAndClaim(other, { threadId }));
  await comeBack();
  expect(await outcome).toBeUndefined();
  expect(await counts()).toMatchObject({ checkpoints: 1, runs: 1 });
});

test("other calls on a thread that is being deleted do not block on the server", async () => {
  const { saver, threadId } = await large();
  const second = await stage.saver({ connections: 1 });
  const { goOn } = await heldUp(threadId, "runs", () => expire(saver));
  const deleting = second.deleteThread(threadId);
  expect(await expire(second)).toEqual([]);
  await expect(second.prune({ threadId })).rejects.toThrow(errorWith("Unavailable", { reason: "being-deleted" }));
  expect(await goOn()).toEqual([threadId]);
  await deleting;
});

test("deletes large threads one at a time across clients", async () => {
  const { saver, threadId } = await large();
  const second = await large();
  const { goOn } = await heldUp(threadId, "runs", () => saver.deleteThread(threadId));
  const deleting = second.saver.deleteThread(second.threadId);
  expect(await expire(second.saver)).toEqual([]);
  expect(await counts()).toMatchObject({ checkpoints: 2 * whole.checkpoints });
  expect(await goOn()).toBeUndefined();
  await deleting;
  expect(await counts()).toEqual(none);
});

test("rejects a claim or update of a finished run without waiting for its row lock", async () => {
  const saver = await stage.saver();
  const { threadId, runId } = await longThread(stage, saver, 3);
  const record = (await saver.getRun(runId))!;
  await stage.lock("runs", threadId);
  await expect(saver.claim(claimRequest(record))).rejects.toMatchObject({ code: "StaleAttempt" });
  await expect(saver.updateRun(runId, record.state)).rejects.toMatchObject({ code: "Conflict" });
});

test("a deletion does not block a shared pool", async () => {
  const sql = postgres(stage.url, { max: 1, onnotice: () => {} });
  const { saver, threadId } = await large({ sql, shareConnections: true });
  const { goOn } = await heldUp(threadId, "runs", () => saver.deleteThread(threadId));
  await commitFinalStep(saver, await admitAndClaim(saver));
  expect(await goOn()).toBeUndefined();
  await sql.end();
});

test("also deletes the given active run and its concurrent writes", async () => {
  const { saver, threadId } = await large();
  const holding = await admitAndClaim(saver, { threadId });
  const { goOn } = await heldUp(threadId, "runs", () => saver.deleteThread(threadId, holding.runId));
  expect(await saver.putWrites([{ fence: holding.fence, writes: [taskWrites(holding, "late")] }])).toEqual([
    { ok: true },
  ]);
  expect(await goOn()).toBeUndefined();
  expect(await counts()).toEqual(none);
});

test("treats a thread with few but large rows as large", async () => {
  const saver = await stage.saver();
  const { threadId } = await longThread(stage, saver, 1_300);
  await stage.rows("UPDATE $.checkpoints SET body = convert_to(repeat('x', 4000000), 'UTF8') WHERE seq <= 10");
  const { goOn } = await heldUp(threadId, "checkpoints", () => saver.deleteThread(threadId));
  await stage.rows("SELECT FROM $.threads FOR UPDATE NOWAIT");
  expect(await goOn()).toBeUndefined();
  expect(await counts()).toEqual(none);
});
