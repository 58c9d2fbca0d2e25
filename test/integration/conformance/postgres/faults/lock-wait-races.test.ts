/**
 * P17: a statement must decide on the head row that it locked, not on its initial snapshot. Each test holds that lock
 * and queues two statements behind it. Postgres serves waiters in order, so the second one has a stale snapshot.
 */
import { afterEach, beforeEach, expect, test } from "vitest";
import type { PostgresSaver } from "../../../../../adapters/postgres/mod.ts";
import { assertFailed, assertOk, assertOutcomes, rejects } from "../../../../../src/testing/assert.ts";
import {
  admitAndClaim,
  admitRun,
  claimRequest,
  commitStep,
  dumpThread,
  endState,
  finishOf,
  type HeldClaim,
  handOffRun,
  nextCommit,
  requireRun,
  taskWrites,
} from "../../../../../src/testing/conformance/fixtures.ts";
import { PostgresFixture, PostgresProxy } from "../fixture.ts";

let fixture: PostgresFixture;
let a: PostgresSaver;
let b: PostgresSaver;
let owner: HeldClaim;

beforeEach(async () => {
  fixture = await PostgresFixture.open();
  [a, b] = [await fixture.saver(), await fixture.saver()];
  owner = await admitAndClaim(a);
  await commitStep(a, owner);
});

afterEach(() => fixture[Symbol.asyncDispose]());

/** Starts both calls while the head is locked, then lets them proceed in order. */
async function queueBehindLock<A, B>(first: () => Promise<A>, second: () => Promise<B>): Promise<[A, B]> {
  const release = await fixture.lockHead(owner.threadId);
  const firstResult = first();
  await fixture.waitForBlocked(1);
  const both = Promise.all([firstResult, second()]);
  // A failure while the lock is still held is reported below.
  both.catch(() => {});
  await fixture.waitForBlocked(2);
  await release();
  return both;
}

const claimAgain = async () => b.claim(claimRequest(await requireRun(a, owner.runId)));

test("P9, P17: a final commit queued behind a newer claim stores nothing", async () => {
  const before = await dumpThread(b, owner.threadId, []);
  const late = nextCommit(owner, { writes: [taskWrites(owner, "late")], finish: finishOf(owner) });
  const [claim, results] = await queueBehindLock(claimAgain, () => a.commit([late]));
  assertFailed(results, "FencedOut");
  expect(await dumpThread(b, owner.threadId, [])).toEqual(before);
  expect(await requireRun(b, owner.runId)).toEqual(claim.record);
});

test("P9, P17: a final commit queued behind a cancellation is fenced out", async () => {
  const cancelled = endState(await requireRun(b, owner.runId), "cancelled");
  const late = nextCommit(owner, { finish: finishOf(owner) });
  const [record, results] = await queueBehindLock(
    () => b.updateRun(owner.runId, cancelled),
    () => a.commit([late]),
  );
  assertFailed(results, "FencedOut");
  expect(await requireRun(b, owner.runId)).toEqual(record);
});

test("P8, P17: a claim queued behind a commit starts from that commit", async () => {
  const commit = nextCommit(owner);
  const [results, claim] = await queueBehindLock(() => a.commit([commit]), claimAgain);
  assertOk(results);
  expect(claim.head).toMatchObject({ commitId: commit.commitId, seq: 2 });
  expect([claim.record.state.claimSeq, claim.record.headSeq]).toEqual([2, 2]);
});

test("P1, P17: a claim queued behind the final commit is stale", async () => {
  const record = await requireRun(a, owner.runId);
  const last = nextCommit(owner, { finish: finishOf(owner) });
  const [results] = await queueBehindLock(
    () => a.commit([last]),
    () => rejects(b.claim(claimRequest(record)), "StaleAttempt"),
  );
  assertOk(results);
});

test("P1, P17: a claim queued behind its attempt's hand-off is stale", async () => {
  const record = await requireRun(a, owner.runId);
  await queueBehindLock(
    () => handOffRun(b, owner.runId),
    () => rejects(a.claim(claimRequest(record)), "StaleAttempt"),
  );
});

test("P11, P17: a hand-off queued behind its attempt's claim is a conflict", async () => {
  await queueBehindLock(claimAgain, () => rejects(handOffRun(a, owner.runId), "Conflict"));
  expect((await requireRun(a, owner.runId)).state).toMatchObject({ status: "running", attempt: 1 });
});

test("P9, P11, P17: a cancellation queued behind the final commit is a conflict", async () => {
  const cancelled = endState(await requireRun(b, owner.runId), "cancelled");
  const last = nextCommit(owner, { finish: finishOf(owner) });
  await queueBehindLock(
    () => a.commit([last]),
    () => rejects(b.updateRun(owner.runId, cancelled), "Conflict"),
  );
  expect((await requireRun(b, owner.runId)).state.status).toBe("succeeded");
});

test("P12, P17: an admission queued behind the final commit finds the thread free", async () => {
  const { threadId } = owner;
  const last = nextCommit(owner, { finish: finishOf(owner) });
  const [, next] = await queueBehindLock(
    () => a.commit([last]),
    () => admitRun(b, { threadId }, "reject"),
  );
  expect([next.active, next.headSeq]).toEqual([true, 2]);
  await b.claim(claimRequest(next));
});

test("P12, P17: a cancellation queued behind an admission activates the new run", async () => {
  const { threadId } = owner;
  const cancelled = endState(await requireRun(b, owner.runId), "cancelled");
  const [next] = await queueBehindLock(
    () => admitRun(a, { threadId }),
    () => b.updateRun(owner.runId, cancelled),
  );
  expect((await requireRun(a, next.spec.runId)).active).toBe(true);
  await a.claim(claimRequest(next));
});

test("P2, P12, P17: a deletion queued behind an admission fails with ThreadBusy", async () => {
  const { threadId } = owner;
  await commitStep(a, owner, { finish: finishOf(owner) });
  const [next] = await queueBehindLock(
    () => admitRun(a, { threadId }),
    () => rejects(b.deleteThread(threadId), "ThreadBusy"),
  );
  expect((await b.claim(claimRequest(next))).head).toEqual(owner.head);
});

test("P2, P17: an admission queued behind a deletion gets an empty thread and a higher epoch", async () => {
  const { threadId, fence } = owner;
  await commitStep(a, owner, { finish: finishOf(owner) });
  const [, next] = await queueBehindLock(
    () => a.deleteThread(threadId),
    () => admitRun(b, { threadId }),
  );
  const claim = await b.claim(claimRequest(next));
  expect([claim.head.seq, claim.record.headSeq]).toEqual([0, 0]);
  expect(claim.fence.epoch).toBeGreaterThan(fence.epoch);
});

test("P7: applies a commit once if it is retried while the first attempt is still running", async () => {
  await using network = await PostgresProxy.to(fixture.url);
  const proxied = await fixture.saver({ url: network.url, connections: 1 });
  const release = await fixture.lockHead(owner.threadId);
  const commit = nextCommit(owner);
  const results = proxied.commit([commit]);
  await fixture.waitForBlocked(1);
  // The server does not notice the disconnect, so the retry queues behind the first statement.
  network.cut();
  await fixture.waitForBlocked(2);
  await release();
  assertOk(await results);
  expect((await b.list({ threadId: owner.threadId, limit: 10 })).length).toBe(2);
  expect((await b.head(owner.threadId))?.commitId).toBe(commit.commitId);
});

test("P18: retries a batch that the server aborts as a deadlock victim", async () => {
  const all = await Promise.all(Array.from({ length: 6 }, () => admitAndClaim(a)));
  all.sort((x, y) => (x.threadId < y.threadId ? -1 : 1));
  const [first, last] = [all[0]!.threadId, all.at(-1)!.threadId];
  const other = await fixture.admin.reserve();
  const heads = other(`${fixture.schema}.threads`);
  // This transaction locks in reverse order. Its long deadlock timeout makes the batch the victim.
  await other`SET deadlock_timeout = '60s'`;
  await other`BEGIN`;
  await other`SELECT FROM ${heads} WHERE thread_id = ${last} FOR UPDATE`;
  const results = b.commit(all.map((held) => nextCommit(held)));
  await fixture.waitForBlocked(1);
  await other`SELECT FROM ${heads} WHERE thread_id = ${first} FOR UPDATE`;
  await other`COMMIT`;
  other.release();
  assertOutcomes(await results, "ok", "ok", "ok", "ok", "ok", "ok");
  const rows = await fixture.query("SELECT thread_id FROM $.checkpoints WHERE seq = 1");
  expect(rows.map((row) => row.thread_id).sort()).toEqual([owner, ...all].map(({ threadId }) => threadId).sort());
});

test("P18: an entry with a duplicate key fails atomically, without affecting its batch", async () => {
  const all = await Promise.all(Array.from({ length: 7 }, () => admitAndClaim(a)));
  const corrupted = all[3]!;
  await commitStep(a, corrupted);
  // Simulates an inconsistent restore: commit 1 exists, but the head does not point to it.
  await fixture.admin`UPDATE ${fixture.admin(`${fixture.schema}.threads`)} SET seq = 0, commit_id = NULL
    WHERE thread_id = ${corrupted.threadId}`;
  corrupted.head = { commitId: null, seq: 0, checkpointId: null, runId: null };
  const commits = all.map((held) => nextCommit(held, { finish: finishOf(held) }));
  const results = await b.commit(commits);
  expect(results.map((result) => result.ok)).toEqual([true, true, true, false, true, true, true]);
  for (const [index, held] of all.entries()) {
    const isIntact = held !== corrupted;
    expect((await b.head(held.threadId))?.commitId).toBe(isIntact ? commits[index]!.commitId : undefined);
    expect((await requireRun(b, held.runId)).state.status).toBe(isIntact ? "succeeded" : "running");
  }
});
