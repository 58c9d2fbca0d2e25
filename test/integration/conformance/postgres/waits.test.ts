// What only Postgres needs for `Saver.waits`: round trips, row locks, stale snapshots and query plans.
import postgres from "postgres";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { sessionSettings } from "../../../../adapters/postgres/connection/session-settings.ts";
import type { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { maxInlineInputBytes, maxInlineMailBytes } from "../../../../adapters/postgres/sql/result-size.ts";
import { statements } from "../../../../adapters/postgres/sql/statements.ts";
import { requestCancel } from "../../../../src/run/lifecycle/state-transitions.ts";
import { noMail } from "../../../../src/run/store/thread-claim-types.ts";
import { minRememberedKeys } from "../../../../src/run/store/wait-store-interface.ts";
import { assertOk } from "../../../../src/testing/assert.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitFinalStep,
  finishOf,
  newSpec,
  nextCommit,
  requireRun,
  takeOverRun,
  taskWrites,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import {
  admitAndPause,
  consume,
  message,
  nowMs,
  pauseRun,
  pausingCommit,
  readDueMs,
  readMessages,
  storeDue,
  wakeRequest,
  wakeRuns,
} from "../../../../src/testing/conformance/wait-fixtures.ts";
import { PostgresFixture, PostgresProxy } from "./fixture.ts";
import { createLongThread } from "./long-thread.ts";
import { TrafficMeter } from "./traffic-meter.ts";

const claimer = { owner: "worker-2", nonce: "nonce-of-the-second-worker", names: ["chat"] };

let fixture: PostgresFixture;
let saver: PostgresSaver;
let other: PostgresSaver;

describe("on Postgres", () => {
  beforeEach(async () => {
    fixture = await PostgresFixture.open();
    // A statement that waits for a test's lock can outlast any timeout on a busy machine.
    [saver, other] = [await fixture.saver({ statementTimeoutMs: 0 }), await fixture.saver({ statementTimeoutMs: 0 })];
  });
  afterEach(() => fixture[Symbol.asyncDispose]());

  test("P19: each operation takes one round trip, and a wake-up claims its run with the mail", async () => {
    await using meter = await TrafficMeter.at(fixture.url);
    await using metered = await fixture.saver({ url: meter.url, connections: 1 });
    const { waits } = metered;
    const roundTrips: number[] = [];
    const count = async <T>(work: () => Promise<T>) => {
      const before = meter.roundTrips;
      return await work().finally(() => roundTrips.push(meter.roundTrips - before));
    };
    // The first round prepares the statements.
    for (const _ of ["prepare", "measure"]) {
      roundTrips.length = 0;
      const held = await admitAndClaim(metered);
      const { threadId, runId } = held;
      // Neither a queued run nor a missed message needs a second statement.
      await admitRun(saver, { threadId });
      await count(() => waits.send(message(threadId, "a")));
      await count(() => pauseRun(metered, held, { topics: ["paid"], claimableAs: "chat" }));
      const paused = await requireRun(saver, runId);
      await count(() => storeDue(metered, paused));
      const { record, claim } = (await count(() => waits.wake(wakeRequest({ claimer })))).runs[0]!;
      expect(claim?.mail).toEqual({ seen: 1, messages: [{ key: "a", data: bytes("a") }] });
      await count(() => waits.readMail(threadId));
      await count(() => waits.replaceMessage(threadId, "a", bytes("new")));
      await count(() => consume(metered, toHeldClaim({ ...claim!, record }), [{ key: "a" }]));
      await count(() => waits.readReply(threadId, "a"));
      await count(() => waits.listThreadsWithMail({ limit: 1 }));
    }
    expect(roundTrips).toEqual(Array(9).fill(1));
  });

  test.each([false, true])(
    "P18: a batch mixes pauses, consumed messages and other commits (pooler: %s)",
    async (pooler) => {
      const batching = await fixture.saver({ pooler });
      const all = await Promise.all(Array.from({ length: 5 }, () => admitAndClaim(saver)));
      await Promise.all(all.map(({ threadId }) => batching.waits.send(message(threadId, "a"))));
      const [sleeps, missed, ends, steps, stale] = all;
      await saver.updateRun(ends!.runId, requestCancel(await requireRun(saver, ends!.runId)));
      const consumed = [{ key: "a" }];
      const results = await batching.commit([
        { ...pausingCommit(sleeps!, { dueMs: nowMs }), consumed },
        pausingCommit(missed!, { topics: ["paid"], holdsThread: false }),
        nextCommit(ends!, { finish: finishOf(ends!) }),
        { ...nextCommit(steps!, { writes: [taskWrites(steps!, "t")] }), consumed },
        { ...pausingCommit(stale!, { dueMs: 0 }), consumed, expectedHead: "other" },
      ]);
      expect(results.map(({ ok }) => ok)).toEqual([true, true, true, true, false]);
      const found = all.map(async ({ runId, threadId }) => {
        const { state, active } = await requireRun(saver, runId);
        return [state.status, state.pause?.dueMs, active, await readMessages(saver, threadId)];
      });
      expect(await Promise.all(found)).toEqual([
        ["interrupted", nowMs, true, []],
        ["interrupted", 0, false, ["a"]],
        ["succeeded", undefined, false, ["a"]],
        ["running", undefined, true, []],
        ["running", undefined, true, ["a"]],
      ]);
      expect(await wakeRuns(saver)).toEqual([sleeps!.runId, missed!.runId].sort());
    },
  );

  test("P19: a later attempt's claim returns only small mail, and a wake-up claims only as much input as fits its timeout", async () => {
    const { claim } = await saver.admit({ spec: newSpec(), coordinator: null, whenBusy: "reject", claimer });
    expect(claim?.mail).toEqual(noMail);
    const { threadId, runId } = await takeOverRun(saver, await admitAndClaim(saver));
    const claimMail = async () => (await saver.claim(claimRequest(await requireRun(saver, runId)))).mail;
    await saver.waits.send(message(threadId, "a"));
    expect(await claimMail()).toEqual(await saver.waits.readMail(threadId));
    await saver.waits.send(message(threadId, "b", { data: new Uint8Array(maxInlineMailBytes) }));
    expect(await claimMail()).toBeUndefined();

    for (let at = 0; at < 10; at++) {
      const input = new Uint8Array(maxInlineInputBytes + (at === 0 ? 1 : 0));
      await admitAndPause(saver, { dueMs: at, claimableAs: "chat" }, { input });
    }
    const { runs } = await saver.waits.wake(wakeRequest({ claimer }));
    expect(runs.map(({ record }) => [record.state.status, record.spec.input.length])).toEqual([
      ["queued", 0],
      ...Array(8).fill(["running", maxInlineInputBytes]),
      ["queued", 0],
    ]);
  });

  test("P37: a wake-up skips a locked thread, and wakes one run of each thread", async () => {
    const locked = await admitAndPause(saver, { dueMs: 1 });
    const first = await admitAndPause(saver, { dueMs: 2, holdsThread: false });
    await admitAndPause(saver, { dueMs: 3, holdsThread: false }, { threadId: first.threadId });
    const release = await fixture.lockHead(locked.threadId);
    expect(await saver.waits.wake(wakeRequest())).toMatchObject({
      runs: [{ record: { spec: { runId: first.runId } } }],
      nextDueMs: 1,
    });
    await release();
    expect(await wakeRuns(saver)).toEqual([locked.runId]);
  });

  test.each([false, true])(
    "P37: a wake-up visits few rows of a large store with a backlog (pooler: %s)",
    async (isPooled) => {
      await admitRun(saver, { runId: "model" });
      await fixture.query(`INSERT INTO $.threads (thread_id, epoch, holder_nonce, seq, waiting, tickets, touched_at_ms)
        SELECT 't' || n, 1, '', 1, 0, 1, 0 FROM generate_series(1, 30000) n;
      INSERT INTO $.specs SELECT 'r' || n, NULL, spec, input FROM $.specs, generate_series(1, 30000) n;
      INSERT INTO $.runs (run_id, thread_id, ticket, status, revision, attempt, poison, lease, base_set, cancel_requested, history,
        pause_scope, topics, due_ms)
      SELECT 'r' || n, 't' || n, 1, 'interrupted', 1, 1, 0, 0, true, false, '[]', CASE n % 3 WHEN 1 THEN '' WHEN 2 THEN 'preview' END,
        '[]', CASE WHEN n % 3 > 0 THEN n END FROM generate_series(1, 30000) n`);
      await fixture.lockHead("t1");
      for (const statistics of ["outdated", "current"]) {
        const scans = await explainWake(isPooled);
        expect(scans.map((scan) => scan["Index Name"])).toContain("runs_due");
        const visited = scans.map(
          (scan) => (scan["Actual Rows"] + (scan["Rows Removed by Filter"] ?? 0)) * scan["Actual Loops"],
        );
        expect(Math.max(...visited), statistics).toBeLessThan(20);
        await fixture.query("ANALYZE $.runs, $.threads, $.specs");
      }
      const [row] = await fixture.query("SELECT count(*)::int, min(due_ms)::int FROM $.runs WHERE pause_scope = ''");
      expect(row).toEqual({ count: 9_980, min: 1 });
    },
  );

  test.each([false, true])(
    "P36: a message and a pause that wait for the thread's lock wake the run (pause first: %s)",
    async (pauseFirst) => {
      const held = await admitAndClaim(saver);
      const pause = () => pauseRun(saver, held, { topics: ["paid"] });
      const send = () => other.waits.send(message(held.threadId, "a"));
      await (pauseFirst ? queueBehindLock(held.threadId, pause, send) : queueBehindLock(held.threadId, send, pause));
      expect(await readDueMs(saver, held.runId)).toBe(0);
    },
  );

  test("P36: a pause that waits behind a cancellation is due at once", async () => {
    const held = await admitAndClaim(saver);
    const cancelled = requestCancel(await requireRun(saver, held.runId));
    await queueBehindLock(
      held.threadId,
      () => other.updateRun(held.runId, cancelled),
      () => pauseRun(saver, held),
    );
    expect(await readDueMs(saver, held.runId)).toBe(0);
  });

  test.each(["consumes", "sends"])(
    "P38: a claim behind a statement that %s a message returns no stale mail",
    async (what) => {
      const held = await takeOverRun(saver, await admitAndClaim(saver));
      await saver.waits.send(message(held.threadId, "a"));
      const request = claimRequest(await requireRun(saver, held.runId));
      const change = () =>
        what === "sends" ? saver.waits.send(message(held.threadId, "b")) : consume(saver, held, [{ key: "a" }]);
      expect((await queueBehindLock(held.threadId, change, () => other.claim(request))).mail).toBeUndefined();
    },
  );

  test("P39: a repeated message behind the final commit that consumes it is a duplicate", async () => {
    const held = await admitAndClaim(saver);
    const send = () => other.waits.send(message(held.threadId, "a", { runId: held.runId }));
    await send();
    const commit = { ...nextCommit(held, { finish: finishOf(held) }), consumed: [{ key: "a" }] };
    expect(await queueBehindLock(held.threadId, () => saver.commit([commit]), send)).toEqual({
      status: "succeeded",
      isDuplicate: true,
    });
  });

  test("P39: a deletion removes a message that was stored while it waited, and those of a large thread", async () => {
    const held = await admitAndClaim(saver);
    await commitFinalStep(saver, held);
    const { threadId } = held;
    await queueBehindLock(
      threadId,
      () => other.waits.send(message(threadId, "a")),
      () => saver.deleteThread(threadId),
    );
    const large = await createLongThread(fixture, saver, 2_500);
    await saver.waits.send(message(large.threadId, "a"));
    await saver.deleteThread(large.threadId);
    expect(await fixture.query("SELECT FROM $.messages")).toHaveLength(0);
  });

  test("P37: a wake-up stops the deletion of a large thread", async () => {
    const { threadId } = await createLongThread(fixture, saver, 2_500);
    const { runId } = await admitAndPause(saver, { dueMs: 0, holdsThread: false }, { threadId });
    const release = await fixture.lock("checkpoints", threadId, "seq = 1200");
    const deleting = saver.deleteThread(threadId).catch((error: unknown) => error);
    await fixture.waitForBlocked(1);
    expect(await wakeRuns(other)).toEqual([runId]);
    await release();
    expect(await deleting).toMatchObject({ code: "ThreadBusy" });
  });

  test("P39: a thread forgets its oldest consumed keys", async () => {
    const held = await admitAndClaim(saver);
    for (let start = 0; start < minRememberedKeys + 300; start += 100) {
      const keys = Array.from({ length: 100 }, (_, index) => ({ key: `k${start + index}` }));
      await Promise.all(keys.map(({ key }) => saver.waits.send(message(held.threadId, key))));
      await consume(saver, held, keys);
    }
    expect(await fixture.query("SELECT count(*)::int, min(number)::int FROM $.messages")).toEqual([
      { count: minRememberedKeys + 100, min: 201 },
    ]);
  });

  test("P7: a pause and a retry succeed, and are announced, although their responses are lost", async () => {
    await using network = await PostgresProxy.to(fixture.url);
    await using proxied = await fixture.saver({ url: network.url, connections: 1 });
    const announced: number[] = [];
    proxied.waits.listen((dueMs) => announced.push(dueMs));
    let responsesToLose = 0;
    network.onResponse = () => responsesToLose-- <= 0;
    const held = await admitAndClaim(proxied);
    responsesToLose = 1;
    assertOk(await proxied.commit([pausingCommit(held, { dueMs: nowMs })]));
    const paused = await requireRun(saver, held.runId);
    responsesToLose = 1;
    expect(await storeDue(proxied, paused)).toBe(true);
    expect(announced).toEqual([0, 0]);
  });
});

/** Starts both calls while the head is locked, and lets them proceed in order. The second, whose result it returns, has a stale snapshot. */
async function queueBehindLock<T>(
  threadId: string,
  first: () => Promise<unknown>,
  second: () => Promise<T>,
): Promise<T> {
  const release = await fixture.lockHead(threadId);
  const firstResult = first();
  await fixture.waitForBlocked(1);
  const [, result] = await Promise.all([firstResult, second(), fixture.waitForBlocked(2).then(release)]);
  return result;
}

interface PlanNode {
  "Relation Name"?: string;
  "Index Name"?: string;
  "Actual Rows": number;
  "Actual Loops": number;
  "Rows Removed by Filter"?: number;
  Plans?: PlanNode[];
}

/** Wakes ten runs, and returns the plan's nodes that read or write a table. */
async function explainWake(isPooled: boolean): Promise<PlanNode[]> {
  const sql = postgres(fixture.url, { max: 1, fetch_types: false, connection: sessionSettings(!isPooled, 0) });
  const flatten = (node: PlanNode): PlanNode[] => [node, ...(node.Plans ?? []).flatMap(flatten)];
  try {
    await sql.unsafe(`PREPARE one AS ${statements(fixture.schema, false).wake}`);
    const [row] = await sql.unsafe(
      `EXPLAIN (ANALYZE, FORMAT JSON) EXECUTE one('', ${nowMs}, 10, 'waker', '', '', '{}')`,
    );
    return flatten(row!["QUERY PLAN"][0].Plan).filter((node) => node["Relation Name"]);
  } finally {
    await sql.end();
  }
}
