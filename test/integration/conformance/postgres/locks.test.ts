// P17, P19: what statements decide after waiting for a lock, and how long they may wait.
import postgres from "postgres";
import { expect, onTestFinished, test } from "vitest";
import type { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import type { Admission } from "../../../../src/run/store/run-store-interface.ts";
import {
  admitAndClaim,
  admitRun,
  advanceHead,
  claimRequest,
  commitStep,
  endState,
  finishOf,
  type HeldClaim,
  nextCommit,
  requireRun,
  taskWrites,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { PostgresFixture } from "./fixture.ts";

test("P17: fences out writes, commits and renewals that waited behind a newer claim", async () => {
  await using fixture = await PostgresFixture.open();
  const [a, b] = [await fixture.saver(), await fixture.saver()];
  const record = await admitRun(a);
  const zombie = toHeldClaim(await a.claim(claimRequest(record)));
  await commitStep(a, zombie);
  const release = await fixture.lockHead(zombie.threadId);
  const claiming = b.claim(claimRequest(record));
  await fixture.waitForBlocked(1);
  // Their snapshots show the old claim, which is replaced before they get the lock.
  const writing = a.putWrites([{ fence: zombie.fence, writes: [taskWrites(zombie, "late")] }]);
  const renewing = a.renew([{ fence: zombie.fence, runId: zombie.runId }]);
  const committing = a.commit([nextCommit(zombie, { checkpointId: "late" })]);
  await fixture.waitForBlocked(4);
  await release();
  const claim = await claiming;
  for (const results of [await writing, await renewing, await committing]) {
    expect(results).toEqual([{ ok: false, error: expect.objectContaining({ code: "FencedOut" }) }]);
  }
  expect(claim.head).toEqual(zombie.head);
  expect(await fixture.query("SELECT * FROM $.writes")).toEqual([]);
  expect(await fixture.query("SELECT checkpoint_id FROM $.checkpoints WHERE checkpoint_id = 'late'")).toEqual([]);
  expect((await requireRun(b, zombie.runId)).state.lease).toBe(claim.record.state.lease);
});

test("P17: a claim sees the task writes that got the lock before it", async () => {
  await using fixture = await PostgresFixture.open();
  const [a, b] = [await fixture.saver(), await fixture.saver()];
  const record = await admitRun(a);
  const owner = toHeldClaim(await a.claim(claimRequest(record)));
  await commitStep(a, owner);
  const release = await fixture.lockHead(owner.threadId);
  const writing = a.putWrites([{ fence: owner.fence, writes: [taskWrites(owner, "early")] }]);
  await fixture.waitForBlocked(1);
  const claiming = b.claim(claimRequest(record));
  await fixture.waitForBlocked(2);
  await release();
  expect(await writing).toEqual([{ ok: true }]);
  await claiming;
  expect((await b.get(owner.threadId, ""))?.writes.map(({ taskId }) => taskId)).toEqual(["early"]);
});

test("P17: an admission retried while its run finishes returns a consistent run and thread", async () => {
  await using fixture = await PostgresFixture.open();
  const [a, b] = [await fixture.saver(), await fixture.saver()];
  const owner = await admitAndClaim(a);
  const { spec } = await requireRun(a, owner.runId);
  const [, repeated] = await fixture.admin
    .begin(async (sql) => {
      await sql`SELECT FROM ${sql(fixture.schema)}.runs FOR UPDATE`;
      const ending = commitStep(a, owner, { finish: finishOf(owner) });
      await fixture.waitForBlocked(1);
      const repeating = b.admit({ spec, coordinator: null, whenBusy: "reject" });
      await fixture.waitForBlocked(2);
      return { calls: Promise.all([ending, repeating]) };
    })
    .then(({ calls }) => calls);
  expect(repeated.record).toMatchObject({ active: true, headSeq: 0, state: { status: "running" } });
});

test("P7: an admission retried during another worker's claim returns a consistent run and claim", async () => {
  await using fixture = await PostgresFixture.open();
  const [a, b] = [await fixture.saver(), await fixture.saver()];
  const { spec } = await admitRun(a);
  const admission: Admission = {
    spec: { ...spec, threadId: "contested", runId: "contested-run" },
    coordinator: null,
    whenBusy: "reject",
    claimer: { owner: "first", nonce: "first-nonce" },
  };
  const first = await a.admit(admission);
  const [taken, repeated] = await fixture.admin
    .begin(async (sql) => {
      await sql`SELECT FROM ${sql(fixture.schema)}.runs FOR UPDATE`;
      const claiming = b.claim(claimRequest(first.record));
      await fixture.waitForBlocked(1);
      const repeating = a.admit(admission);
      await fixture.waitForBlocked(2);
      return { calls: Promise.all([claiming, repeating]) };
    })
    .then(({ calls }) => calls);
  expect(taken.fence.epoch).toBe(2);
  expect(repeated).toEqual({ ...first, created: false });
  expect(await a.admit(admission)).toEqual({ record: taken.record, created: false });
});

/** A run releases its thread when its worker finishes it or a coordinator cancels it. */
const endings = [
  [
    "a final commit",
    async (saver: PostgresSaver, owner: HeldClaim) => saver.commit([nextCommit(owner, { finish: finishOf(owner) })]),
  ],
  [
    "a cancellation",
    async (saver: PostgresSaver, owner: HeldClaim) =>
      saver.updateRun(owner.runId, endState(await requireRun(saver, owner.runId), "cancelled")),
  ],
] as const;

test.each(endings)("P9, P17: %s activates a run that was enqueued while it waited", async (_, end) => {
  await using fixture = await PostgresFixture.open();
  const [a, b] = [await fixture.saver(), await fixture.saver()];
  const owner = await admitAndClaim(a);
  const release = await fixture.lockHead(owner.threadId);
  const admitting = admitRun(b, { threadId: owner.threadId });
  await fixture.waitForBlocked(1);
  // This statement's snapshot does not include the second run.
  const ending = end(a, owner);
  await fixture.waitForBlocked(2);
  await release();
  const result = await ending;
  if ("length" in result) expect(result).toEqual([{ ok: true }]);
  const next = await admitting;
  expect((await requireRun(a, next.spec.runId)).active).toBe(true);
  await b.claim(claimRequest(next));
});

test.each(endings)("P9, P17: %s skips a run that was cancelled while it waited", async (_, end) => {
  await using fixture = await PostgresFixture.open();
  const [a, b] = [await fixture.saver(), await fixture.saver()];
  const owner = await admitAndClaim(a);
  const second = await admitRun(a, { threadId: owner.threadId });
  const third = await admitRun(a, { threadId: owner.threadId });
  const release = await fixture.lockHead(owner.threadId);
  const cancelling = b.updateRun(second.spec.runId, endState(second, "cancelled"));
  await fixture.waitForBlocked(1);
  // This statement's snapshot still shows the second run as queued.
  const ending = end(a, owner);
  await fixture.waitForBlocked(2);
  await release();
  const result = await ending;
  if ("length" in result) expect(result).toEqual([{ ok: true }]);
  expect((await cancelling).active).toBe(false);
  expect((await requireRun(a, third.spec.runId)).active).toBe(true);
  await b.claim(claimRequest(third));
});

test("P17: a deletion that waited behind a run's last commit removes that commit too", async () => {
  await using fixture = await PostgresFixture.open();
  const [a, b] = [await fixture.saver(), await fixture.saver()];
  const owner = await admitAndClaim(a);
  const last = nextCommit(owner, { finish: finishOf(owner) });
  const release = await fixture.lockHead(owner.threadId);
  const finishing = a.commit([last]);
  await fixture.waitForBlocked(1);
  const deleting = b.deleteThread(owner.threadId);
  await fixture.waitForBlocked(2);
  await release();
  expect(await finishing).toEqual([{ ok: true }]);
  await deleting;
  for (const table of ["runs", "specs", "checkpoints", "writes"]) {
    expect(await fixture.query(`SELECT * FROM $.${table}`), table).toEqual([]);
  }
});

test("P18, P19: a locked thread's commit times out, and the rest of its batch succeeds", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver({ statementTimeoutMs: 300, commitConcurrency: 1 });
  const claims = await Promise.all(Array.from({ length: 8 }, () => admitAndClaim(saver)));
  const locked = claims[3]!;
  const release = await fixture.lockHead(locked.threadId);
  const commits = claims.map((held) => nextCommit(held));
  const results = await saver.commit(commits);
  await release();
  for (const [index, result] of results.entries()) {
    if (claims[index] !== locked) expect(result).toEqual({ ok: true });
    else expect(result).toMatchObject({ ok: false, error: { code: "DeadlineExceeded" } });
  }
  expect(await saver.head(locked.threadId)).toBeUndefined();
  expect(await saver.commit([commits[3]!])).toEqual([{ ok: true }]);
});

test("P4, P19: a locked thread delays the other renewals and commits of its batch only once", async () => {
  await using fixture = await PostgresFixture.open();
  const queries: string[] = [];
  const sql = postgres(fixture.url, {
    connection: { statement_timeout: 300 },
    debug: (_, query) => void queries.push(query),
  });
  onTestFinished(() => sql.end());
  const saver = await fixture.saver({ sql });
  const claims = await Promise.all(Array.from({ length: 16 }, () => admitAndClaim(saver)));
  await fixture.lockHead(claims[3]!.threadId);
  const expected = claims.map((_, index) => (index === 3 ? { error: { code: "DeadlineExceeded" } } : { ok: true }));
  expect(await saver.renew(claims.map(({ fence, runId }) => ({ fence, runId })))).toMatchObject(expected);
  queries.length = 0;
  expect(await saver.commit(claims.map((held) => nextCommit(held)))).toMatchObject(expected);
  expect(queries.filter((query) => query.includes("checkpoints"))).toHaveLength(2);
});

test("P19: a blocked statement times out, and no session is ever idle in a transaction", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  const claims = await Promise.all(Array.from({ length: 32 }, () => admitAndClaim(saver)));
  const release = await fixture.lockHead(claims[0]!.threadId);
  expect(await saver.commit([nextCommit(claims[0]!)])).toMatchObject([{ ok: false }]);
  await release();
  let running = true;
  const idle: unknown[] = [];
  const watching = (async () => {
    while (running) {
      idle.push(
        ...(await fixture.admin`SELECT query FROM pg_stat_activity WHERE datname = current_database()
          AND application_name = 'agentmatic' AND state LIKE 'idle in transaction%'`),
      );
    }
  })();
  for (let step = 0; step < 20; step++) {
    const commits = claims.map((held) => nextCommit(held));
    await Promise.all(commits.map((commit) => saver.commit([commit])));
    commits.forEach((commit, index) => {
      advanceHead(claims[index]!, commit);
    });
  }
  running = false;
  await watching;
  expect(idle).toEqual([]);
});

test("P18: commits a superstep in one statement, and batches concurrent supersteps", async () => {
  await using fixture = await PostgresFixture.open();
  const queries: string[] = [];
  const sql = postgres(fixture.url, { max: 4, fetch_types: false, debug: (_, query) => void queries.push(query) });
  try {
    const saver = await fixture.saver({ sql });
    const alone = await admitAndClaim(saver);
    await commitStep(saver, alone);
    queries.length = 0;
    await commitStep(saver, alone, { writes: [taskWrites(alone, "last")] });
    expect(queries).toHaveLength(1);
    const many = await Promise.all(Array.from({ length: 64 }, () => admitAndClaim(saver)));
    queries.length = 0;
    const results = await Promise.all(many.map((held) => saver.commit([nextCommit(held)])));
    expect(results.flat().every(({ ok }) => ok)).toBe(true);
    expect(queries.length).toBeLessThan(many.length / 4);
  } finally {
    await sql.end();
  }
});
