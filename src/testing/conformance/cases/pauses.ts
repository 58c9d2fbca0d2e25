/** Conformance cases for a run that pauses in its own record, and for its wake-up (P36, P37). */
import { requestCancel } from "../../../run/lifecycle/state-transitions.ts";
import { assertFailed, assertOk, check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  dumpThread,
  endState,
  finishOf,
  handOffRun,
  nextCommit,
  requireRun,
  takeOverRun,
  toHeldClaim,
} from "../fixtures.ts";
import {
  admitAndPause,
  message,
  nowMs,
  pauseRun,
  pausingCommit,
  readDueMs,
  storeDue,
  wakeRequest,
  wakeRuns,
} from "../wait-fixtures.ts";

const pauseIsStored: ConformanceCase = {
  name: "pause is stored",
  description: "the pausing commit stores the pause and releases the claim, and can be repeated",
  rules: ["P36"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const held = await admitAndClaim(saver);
    const before = await requireRun(saver, held.runId);
    const pause = { dueMs: nowMs + 5, topics: ["paid", "sent"], scope: "pr 7", claimableAs: "v1 chat" };
    const commit = pausingCommit(held, pause);
    assertOk(await saver.commit([commit]));
    assertOk(await saver.commit([commit]));
    const paused = await requireRun(other, held.runId);
    const { outcome } = commit.finish!;
    equal(
      paused.state,
      { ...before.state, status: "interrupted", revision: before.state.revision + 1, outcome, pause },
      "state",
    );
    equal(await other.listRuns({ statuses: ["interrupted"], limit: 10 }), [paused], "interrupted runs");
    equal(await other.listRuns({ statuses: ["queued", "running"], limit: 10 }), [], "unfinished runs");
    held.head = (await saver.head(held.threadId))!;
    assertFailed(await saver.commit([nextCommit(held)]), "FencedOut");
    await rejects(other.claim(claimRequest(paused)), "StaleAttempt");
    await rejects(other.updateRun(held.runId, endState(paused, "cancelled")), "Conflict");
  },
};

const rejectedPause: ConformanceCase = {
  name: "rejected pause",
  description: "a pausing commit with an old fence changes nothing",
  rules: ["P36"],
  async run({ open }) {
    const saver = await open();
    const old = await admitAndClaim(saver);
    await takeOverRun(saver, old);
    const before = await dumpThread(saver, old.threadId, [old.runId]);
    assertFailed(await saver.commit([pausingCommit(old, { dueMs: 0 })]), "FencedOut");
    equal(await wakeRuns(saver), [], "woken runs");
    equal(await dumpThread(saver, old.threadId, [old.runId]), before, "thread");
  },
};

const holdingPause: ConformanceCase = {
  name: "holding pause",
  description: "a pause that holds its thread keeps later runs queued until the run has ended",
  rules: ["P3", "P36"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const { threadId, runId } = held;
    const second = await admitRun(saver, { threadId });
    await pauseRun(saver, held, { dueMs: nowMs });
    const third = await admitRun(saver, { threadId });
    const readActive = async () => {
      const runIds = [runId, second.spec.runId, third.spec.runId];
      return (await dumpThread(saver, threadId, runIds)).runs.map((run) => run?.active);
    };
    equal(await readActive(), [true, false, false], "active runs during the pause");
    await rejects(admitRun(saver, { threadId }, "reject"), "ThreadBusy");
    await rejects(saver.claim(claimRequest(second)), "StaleAttempt");
    await rejects(saver.deleteThread(threadId), "ThreadBusy");
    equal(await saver.expire({ beforeMs: nowMs * 2, limit: 10 }), [], "expired threads");

    equal(await wakeRuns(saver), [runId], "woken runs");
    await commitFinalStep(saver, toHeldClaim(await saver.claim(claimRequest(await requireRun(saver, runId)))));
    equal(await readActive(), [false, true, false], "active runs after the end");
  },
};

const releasingPause: ConformanceCase = {
  name: "releasing pause",
  description: "a pause that releases its thread wakes only once the thread is idle, and holds up no other run",
  rules: ["P3", "P37"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const { threadId, runId } = held;
    const second = await admitRun(saver, { threadId });
    await pauseRun(saver, held, { dueMs: nowMs - 10, holdsThread: false });
    equal((await requireRun(saver, runId)).active, false, "active flag of the paused run");
    const next = toHeldClaim(await saver.claim(claimRequest(second)));
    const later = await admitAndPause(saver, { dueMs: nowMs });
    equal(await wakeRuns(saver, { limit: 1 }), [later.runId], "woken runs while the thread is busy");
    const { nextDueMs } = await saver.waits.wake(wakeRequest());
    check(nextDueMs <= nowMs, `the skipped run to stay due, got ${nextDueMs}`);

    await commitFinalStep(saver, next);
    equal(await wakeRuns(saver), [runId], "woken runs on the idle thread");
    equal((await requireRun(saver, runId)).active, true, "active flag of the woken run");
    await rejects(admitRun(saver, { threadId }, "reject"), "ThreadBusy");
  },
};

const wakeQueues: ConformanceCase = {
  name: "wake queues",
  description: "a wake-up queues the next attempt of the same record, where recovery finds it",
  rules: ["P37"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const held = await takeOverRun(saver, await admitAndClaim(saver));
    const { runId, threadId } = held;
    await pauseRun(saver, held, { dueMs: nowMs, topics: ["paid"] });
    const paused = await requireRun(saver, runId);
    const { runs } = await other.waits.wake(wakeRequest());
    const woken = await requireRun(saver, runId);
    const { revision, lease } = woken.state;
    check(revision > paused.state.revision, "a higher revision");
    const changes = { status: "queued", attempt: 3, poison: 0, coordinator: "waker", outcome: null, pause: undefined };
    const state = { ...paused.state, ...changes, revision, lease, woken: { attempt: 3, atMs: nowMs } };
    equal(woken, { ...paused, state }, "woken record");
    equal(
      runs.map(({ record, claim }) => [record.state, record.spec.input.length, claim]),
      [[state, 0, undefined]],
      "result",
    );
    equal(await saver.listRuns({ statuses: ["queued"], coordinator: "waker", limit: 10 }), [woken], "queued runs");
    equal(await saver.listRuns({ statuses: ["interrupted"], limit: 10 }), [], "interrupted runs");
    equal((await saver.listOwnedRunIds?.({ coordinator: "waker", limit: 10 })) ?? [runId], [runId], "owned runs");
    const live = (await saver.listLiveRunIds?.({ limit: 10 })) ?? [{ runId, threadId }];
    check(
      live.some((each) => each.runId === runId),
      "the run among the live runs",
    );
    equal(await wakeRuns(saver), [], "runs of a second wake-up");

    await rejects(saver.claim(claimRequest(paused)), "StaleAttempt");
    const claim = await saver.claim(claimRequest(await handOffRun(saver, runId)));
    check(claim.fence.epoch > held.fence.epoch, "a higher epoch");
    equal([claim.head, claim.record.state.base], [held.head, paused.state.base], "head and base");
    await commitFinalStep(saver, toHeldClaim(claim));
    equal((await requireRun(other, runId)).state.woken, state.woken, "wake-up after a hand-off and the end");
  },
};

const wakeOrder: ConformanceCase = {
  name: "wake order",
  description: "wakes the due runs of one scope, earliest first, and says when the next is due",
  rules: ["P37"],
  async run({ open }) {
    const saver = await open();
    const { waits } = saver;
    equal(await waits.wake(wakeRequest()), { runs: [], nextDueMs: Number.POSITIVE_INFINITY }, "empty store");
    for (const [runId, inMs] of Object.entries({ d: 1, c: 0, a: -2_000, b: -1_000 }))
      await admitAndPause(saver, { dueMs: nowMs + inMs }, { runId });
    await admitAndPause(saver, { dueMs: 0, scope: "pr/7" }, { runId: "preview" });
    await admitAndPause(saver, {}, { runId: "never" });
    equal(await wakeRuns(saver, { limit: 2 }), ["a", "b"], "first page");
    const { runs, nextDueMs } = await waits.wake(wakeRequest());
    equal(
      runs.map(({ record }) => record.spec.runId),
      ["c"],
      "second page",
    );
    check(nextDueMs <= nowMs + 1, `the next due time, got ${nextDueMs}`);
    equal(await wakeRuns(saver, { nowMs: nowMs * 2 }), ["d"], "later page");
    equal((await waits.wake(wakeRequest())).nextDueMs, Number.POSITIVE_INFINITY, "next due time at the end");
    equal(await wakeRuns(saver, { scope: "pr" }), [], "runs of a similar scope");
    const early = await waits.wake(wakeRequest({ scope: "pr/7", nowMs: -1 }));
    equal(early.runs, [], "runs before any due time");
    check(early.nextDueMs <= 0, `the due time of a run that is due at once, got ${early.nextDueMs}`);
    equal(await wakeRuns(saver, { scope: "pr/7" }), ["preview"], "runs of the preview");
    await rejects(waits.wake(wakeRequest({ limit: 0 })), "InvalidArgument");
  },
};

const pauseAgain: ConformanceCase = {
  name: "pause again",
  description: "the due time of an earlier pause does not end a later one",
  rules: ["P37"],
  async run({ open }) {
    const saver = await open();
    const { runId, threadId } = await admitAndPause(saver, { dueMs: nowMs + 10, topics: ["paid"] });
    await saver.waits.send(message(threadId, "a"));
    equal(await wakeRuns(saver), [runId], "runs that the message woke");
    const held = toHeldClaim(await saver.claim(claimRequest(await requireRun(saver, runId))));
    await pauseRun(saver, held, { dueMs: nowMs + 20, seen: 1 });
    equal(await wakeRuns(saver, { nowMs: nowMs + 19 }), [], "runs at the earlier time");
    equal(await wakeRuns(saver, { nowMs: nowMs + 20 }), [runId], "runs at the later time");
  },
};

const wakeClaims: ConformanceCase = {
  name: "wake claims",
  description: "a wake-up claims only the runs that its worker may execute at once",
  rules: ["P1", "P37"],
  async run({ open }) {
    const saver = await open();
    const { waits } = saver;
    const pause = (runId: string, claimableAs?: string) =>
      admitAndPause(saver, { dueMs: 0, ...(claimableAs && { claimableAs }) }, { runId });
    const held = await pause("served", "v1 chat");
    await Promise.all([pause("other", "v2 chat"), pause("gated"), pause("cancelled", "v1 chat")]);
    await storeDue(saver, await requireRun(saver, "cancelled"), true);
    await waits.send(message(held.threadId, "a"));
    const claimer = { owner: "worker-2", nonce: "nonce-of-the-second-worker", names: ["v1 chat"] };
    const { runs } = await waits.wake(wakeRequest({ claimer }));
    equal(runs.length, 4, "woken runs");
    for (const { record, claim } of runs) {
      const { runId } = record.spec;
      equal(record.state, (await requireRun(saver, runId)).state, `state of ${runId}`);
      equal(record.state.status, claim ? "running" : "queued", `status of ${runId}`);
      if (!claim) continue;
      equal([runId, record.spec.input, claim.head], ["served", bytes("hello"), held.head], "claimed run");
      equal([record.state.owner, record.state.claimSeq], [claimer.owner, held.head.seq], "owner and claimSeq");
      check(claim.fence.epoch > held.fence.epoch, "a higher epoch");
      if (claim.mail) equal(claim.mail, await waits.readMail(held.threadId), "mail of the claim");
      await commitFinalStep(saver, toHeldClaim({ ...claim, record }));
    }
  },
};

const wakersRace: ConformanceCase = {
  name: "wakers race",
  description: "concurrent wake-ups share the due runs, and wake each once",
  rules: ["P37"],
  async run({ open }) {
    const savers = [await open(), await open(), await open()];
    const paused = await Promise.all(Array.from({ length: 12 }, () => admitAndPause(savers[0]!, { dueMs: nowMs })));
    const woken: string[] = [];
    for (let round = 0; round < paused.length && woken.length < paused.length; round++)
      woken.push(...(await Promise.all(savers.map((saver) => wakeRuns(saver, { limit: 3 })))).flat());
    equal(woken.sort(), paused.map(({ runId }) => runId).sort(), "woken runs");
    for (const { runId } of paused) equal((await requireRun(savers[0]!, runId)).state.attempt, 2, "attempt");
  },
};

const cancelPause: ConformanceCase = {
  name: "cancel pause",
  description: "a cancellation makes a run due, whether it arrives before or after the pause",
  rules: ["P36", "P37"],
  async run({ open }) {
    const saver = await open();
    const early = await admitAndClaim(saver, { runId: "early" });
    await saver.updateRun("early", requestCancel(await requireRun(saver, "early")));
    await pauseRun(saver, early, { dueMs: nowMs * 2 });
    await admitAndPause(saver, {}, { runId: "late" });
    const paused = await requireRun(saver, "late");
    equal(await storeDue(saver, paused, true), true, "first change");
    equal(await storeDue(saver, paused), false, "change of the old revision");
    equal(await storeDue(saver, await requireRun(saver, "late")), true, "change of the new revision");
    equal(await wakeRuns(saver), ["early", "late"], "woken runs");
    for (const runId of ["early", "late"]) {
      const woken = await requireRun(saver, runId);
      equal(woken.state.cancelRequested, true, `cancellation of ${runId}`);
    }
  },
};

const reopen: ConformanceCase = {
  name: "reopen",
  description: "a retry reopens a run that has failed, died or been cancelled, also after many later runs",
  rules: ["P11", "P37"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const threadId = "thread";
    const statuses = ["cancelled", "dead", "failed"] as const;
    for (const runId of statuses) {
      await admitAndClaim(saver, { threadId, runId });
      const ending = await saver.updateRun(runId, requestCancel(await requireRun(saver, runId)));
      await saver.updateRun(runId, endState(ending, runId));
    }
    // A store may move old records elsewhere.
    for (let count = 0; count < 40; count++)
      await commitFinalStep(saver, await admitAndClaim(saver, { threadId, runId: `later-${count}` }));

    for (const runId of statuses) {
      const ended = await requireRun(saver, runId);
      equal([await storeDue(other, ended), await storeDue(other, ended)], [true, false], "two retries");
      const reopened = (await requireRun(saver, runId)).state;
      equal([reopened.status, reopened.outcome], ["interrupted", null], "status and outcome of the reopened run");
      equal(await wakeRuns(saver), [runId], "woken runs");
      const claim = await saver.claim(claimRequest(await requireRun(saver, runId)));
      const { state, ticket } = claim.record;
      equal([state.attempt, state.cancelRequested, ticket], [2, false, ended.ticket], "reopened record");
      await commitFinalStep(saver, toHeldClaim(claim));
    }
    const runs = await other.listRuns({ threadId, limit: 100 });
    equal(
      runs.map(({ state }) => state.status),
      Array(43).fill("succeeded"),
      "statuses of the thread's runs",
    );
  },
};

const reopenInPreview: ConformanceCase = {
  name: "reopen in preview",
  description: "a reopened run wakes only in the preview that accepted it",
  rules: ["P37"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver, { preview: "pr-7" });
    await commitStep(saver, held, { finish: finishOf(held, "failed") });
    await storeDue(saver, await requireRun(saver, held.runId));
    equal([await wakeRuns(saver), await wakeRuns(saver, { scope: "pr-7" })], [[], [held.runId]], "woken runs");
  },
};

const deletedPause: ConformanceCase = {
  name: "deleted pause",
  description: "a paused run that was deleted does not wake",
  rules: ["P37"],
  async run({ open }) {
    const saver = await open();
    const pause = { dueMs: nowMs, holdsThread: false };
    const [first, second] = [await admitAndPause(saver, pause), await admitAndPause(saver, pause)];
    const record = await requireRun(saver, first.runId);
    await saver.deleteThread(first.threadId);
    await saver.deleteRun(second.runId);
    equal(await storeDue(saver, record), false, "change of a deleted run");
    equal(await wakeRuns(saver), [], "woken runs");
  },
};

const dueTimesAreAnnounced: ConformanceCase = {
  name: "due times are announced",
  description: "tells its listeners of each due time that it stores",
  rules: ["P37"],
  async run({ open }) {
    const saver = await open();
    const { waits } = saver;
    let earliest = Number.POSITIVE_INFINITY;
    const stop = waits.listen((dueMs) => {
      earliest = Math.min(earliest, dueMs);
    });
    const expectAnnounced = async (runId: string, what: string) => {
      const dueMs = await readDueMs(saver, runId);
      check(dueMs !== undefined && earliest <= dueMs, `${what} to be announced`);
      earliest = Number.POSITIVE_INFINITY;
    };
    const { runId, threadId } = await admitAndPause(saver, { dueMs: nowMs, topics: ["paid"] });
    await expectAnnounced(runId, "a pause");
    await waits.send(message(threadId, "a"));
    await expectAnnounced(runId, "a message");
    await storeDue(saver, await requireRun(saver, runId));
    await expectAnnounced(runId, "a replaced record");
    const missing = await admitAndClaim(saver);
    await waits.send(message(missing.threadId, "a"));
    await pauseRun(saver, missing, { topics: ["paid"] });
    await expectAnnounced(missing.runId, "a pause that has missed a message");
    stop();
    await readDueMs(saver, (await admitAndPause(saver, { dueMs: nowMs })).runId);
    equal(earliest, Number.POSITIVE_INFINITY, "announcements after unsubscribing");
  },
};

export const pauseCases: readonly ConformanceCase[] = [
  pauseIsStored,
  rejectedPause,
  holdingPause,
  releasingPause,
  wakeQueues,
  wakeOrder,
  pauseAgain,
  wakeClaims,
  wakersRace,
  cancelPause,
  reopen,
  reopenInPreview,
  deletedPause,
  dueTimesAreAnnounced,
];
