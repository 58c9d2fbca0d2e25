/** Conformance cases for finishing a run atomically and exactly once (P9). */
import { fromErrorValue } from "../../../errors.ts";
import { adopt, requestCancel } from "../../../run/lifecycle/state-transitions.ts";
import { isTerminal } from "../../../run/run-record.ts";
import { assertFailed, assertOk, assertOutcomes, check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  admitRun,
  claimRequest,
  commitStep,
  dumpThread,
  endState,
  finishOf,
  handOffRun,
  nextCommit,
  requireRun,
  taskWrites,
  toHeldClaim,
} from "../fixtures.ts";

const finishIsAtomic: ConformanceCase = {
  description: "the final commit atomically stores the outcome and activates the next queued run",
  name: "the last commit carries status, outcome and release in one step, and the next queued run becomes active",
  rules: ["P9"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const held = await admitAndClaim(saver);
    const { threadId, runId } = held;
    const second = await admitRun(saver, { threadId });
    const third = await admitRun(saver, { threadId });
    equal([second.active, third.active], [false, false], "queued runs behind the active one");
    const before = await requireRun(saver, runId);
    const commit = await commitStep(saver, held, { finish: finishOf(held) });
    const after = await requireRun(other, runId);
    equal(after.state.status, "succeeded", "status");
    equal(after.state.outcome, { checkpointId: commit.checkpoint!.checkpointId }, "outcome");
    equal(after.state.revision, before.state.revision + 1, "revision");
    equal(after.active, false, "active flag of the finished run");
    equal(
      [(await requireRun(other, second.spec.runId)).active, (await requireRun(other, third.spec.runId)).active],
      [true, false],
      "active runs",
    );
    await rejects(other.claim(claimRequest(third)), "StaleAttempt");
    await rejects(other.claim(claimRequest(before)), "StaleAttempt");
    const claim = await other.claim(claimRequest(second));
    equal(claim.head, held.head, "head that the next run starts from");
    equal(claim.record.state.base, commit.checkpoint!.checkpointId, "base checkpoint of the next run");
  },
};

const finishInvalidatesFence: ConformanceCase = {
  description: "rejects writes with a finished run's fence",
  name: "after a finish the fence is out: nothing more is written under it",
  rules: ["P9"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    await commitStep(saver, held, { finish: finishOf(held) });
    const { threadId, runId, fence } = held;
    const before = await dumpThread(saver, threadId, [runId]);
    assertFailed(await saver.commit([nextCommit(held)]), "FencedOut");
    assertFailed(await saver.commit([nextCommit(held, { finish: finishOf(held, "failed") })]), "FencedOut");
    assertFailed(await saver.putWrites([{ fence, writes: [taskWrites(held, "t")] }]), "FencedOut");
    assertOutcomes(await saver.renew([{ fence, runId }]), "FencedOut");
    assertFailed(await saver.commit([nextCommit({ ...held, fence: { ...fence, nonce: "" } })]), "FencedOut");
    equal(await dumpThread(saver, threadId, [runId]), before, "thread after late writes");
  },
};

const finishIsIdempotent: ConformanceCase = {
  description: "a final commit retried after a lost response is idempotent",
  name: "a finishing commit whose answer was lost, issued again, is a success and ends nothing twice",
  rules: ["P7", "P9"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const { threadId, runId } = held;
    const second = await admitRun(saver, { threadId });
    const third = await admitRun(saver, { threadId });
    const commit = nextCommit(held, { finish: finishOf(held) });
    await saver.commit([commit]);
    const runs = [runId, second.spec.runId, third.spec.runId];
    const before = await dumpThread(saver, threadId, runs);
    assertOk(await (await open()).commit([commit]));
    equal(await dumpThread(saver, threadId, runs), before, "thread after the repetition");
    equal(
      before.runs.map((run) => run?.active),
      [false, true, false],
      "active runs",
    );
  },
};

const withoutCheckpoint: ConformanceCase = {
  description: "a commit without a checkpoint can end the run and advances the head",
  name: "a commit may end the run without a checkpoint: the head moves, the checkpoints stay",
  rules: ["P9"],
  async run({ open }) {
    const saver = await open();
    for (const steps of [0, 1]) {
      const held = await admitAndClaim(saver);
      const { threadId, runId } = held;
      if (steps > 0) await commitStep(saver, held);
      const error = {
        code: "StepLimit",
        message: "25 supersteps",
        details: { limit: 25, hard: true, node: "a" },
      } as const;
      const outcome = { checkpointId: held.head.checkpointId, error };
      const { checkpoint: _, ...bare } = nextCommit(held, { finish: { runId, status: "failed", outcome } });
      assertOk(await saver.commit([bare]));
      assertOk(await saver.commit([bare]));
      const record = await requireRun(await open(), runId);
      equal([record.state.status, record.state.outcome], ["failed", outcome], "status and outcome");
      check(fromErrorValue(record.state.outcome!.error!).code === "StepLimit", "the error code to be preserved");
      const head = { ...held.head, commitId: bare.commitId, seq: steps + 1 };
      equal(await saver.head(threadId), head, "head");
      equal((await saver.list({ threadId, limit: 10 })).length, steps, "checkpoints");
      const next = toHeldClaim(await saver.claim(claimRequest(await admitRun(saver, { threadId }))), held.versions);
      equal(next.head, head, "head that the next run starts from");
      await commitStep(saver, next, { values: {} });
    }
  },
};

const everyStatus: ConformanceCase = {
  description: "a run's succeeded, interrupted, failed or cancelled status is final",
  name: "a run ends as succeeded, interrupted, failed or cancelled, and stays so",
  rules: ["P9", "P11"],
  async run({ open }) {
    const saver = await open();
    for (const status of ["succeeded", "interrupted", "failed", "cancelled"] as const) {
      const held = await admitAndClaim(saver);
      const writes = [taskWrites(held, "ask", { kind: "interrupt", checkpointId: `${held.runId}//1` })];
      await commitStep(saver, held, { writes, finish: finishOf(held, status) });
      const { state } = await requireRun(saver, held.runId);
      equal(state.status, status, "status");
      check(isTerminal(state.status), `${status} to be terminal`);
      await rejects(
        saver.updateRun(held.runId, { ...state, status: "queued", revision: state.revision + 1 }),
        "Conflict",
      );
      equal((await requireRun(saver, held.runId)).state, state, "state after a refused update");
      equal((await saver.get(held.threadId, ""))?.writes, writes, "pending writes of the last superstep");
    }
  },
};

const cancelAndFinishAreExclusive: ConformanceCase = {
  description: "a cancellation either precedes the final commit or finds the run finished",
  name: "a cancel finds the run done, or comes before its finish: never both",
  rules: ["P9"],
  async run({ open }) {
    const saver = await open();
    const first = await admitAndClaim(saver);
    const read = await requireRun(saver, first.runId);
    await commitStep(saver, first, { finish: finishOf(first) });
    await rejects(saver.updateRun(first.runId, endState(read, "cancelled")), "Conflict");
    await rejects(saver.updateRun(first.runId, requestCancel(read)), "Conflict");
    const second = await admitAndClaim(saver);
    await saver.updateRun(second.runId, endState(await requireRun(saver, second.runId), "cancelled"));
    const before = await dumpThread(saver, second.threadId, [second.runId]);
    assertFailed(await saver.commit([nextCommit(second, { finish: finishOf(second) })]), "FencedOut");
    equal(await dumpThread(saver, second.threadId, [second.runId]), before, "cancelled thread after a late finish");
  },
};

const finishesAfterRecordUpdates: ConformanceCase = {
  description: "a worker can finish its run after a cancellation request or adoption",
  name: "updates of the record under a live claim (cancel asked for, adopted) do not stop its worker from finishing",
  rules: ["P9", "P11"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    await saver.updateRun(held.runId, requestCancel(await requireRun(saver, held.runId)));
    await saver.updateRun(held.runId, adopt(await requireRun(saver, held.runId), "coordinator-9"));
    await commitStep(saver, held, { finish: finishOf(held, "cancelled") });
    const { state } = await requireRun(saver, held.runId);
    equal(
      [state.status, state.cancelRequested, state.coordinator, state.revision],
      ["cancelled", true, "coordinator-9", 5],
      "state",
    );
  },
};

const finishBeforeTakeover: ConformanceCase = {
  description: "the old owner can finish after a hand-off, which makes the next claim stale",
  name: "after a hand-off the old claim holds until the new one is made: it may still finish, and the new is then stale",
  rules: ["P1", "P9"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const queued = await handOffRun(saver, held.runId);
    equal([queued.state.status, queued.state.attempt], ["queued", 2], "state after the hand-off");
    await commitStep(saver, held, { finish: finishOf(held) });
    await rejects((await open()).claim(claimRequest(queued)), "StaleAttempt");
    equal((await requireRun(saver, held.runId)).state.status, "succeeded", "status");
  },
};

const cannotFinishOtherRuns: ConformanceCase = {
  description: "a commit can finish only its thread's active run",
  name: "a commit ends no run but the one that holds its thread",
  rules: ["P9", "P11"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const victim = await admitAndClaim(saver);
    const behind = await admitRun(saver, { threadId: held.threadId });
    const before = await dumpThread(saver, victim.threadId, [victim.runId, behind.spec.runId]);
    for (const runId of [victim.runId, behind.spec.runId, "unknown-run"]) {
      const [result] = await saver.commit([nextCommit(held, { finish: { ...finishOf(held), runId } })]);
      check(result !== undefined && !result.ok, `a finish that names ${runId} to be refused`);
    }
    equal(await dumpThread(saver, victim.threadId, [victim.runId, behind.spec.runId]), before, "the other runs");
    check((await saver.head(held.threadId)) === undefined, "a rejected commit to store nothing");
    await commitStep(saver, victim);
  },
};

export const finishCases: readonly ConformanceCase[] = [
  finishIsAtomic,
  finishInvalidatesFence,
  finishIsIdempotent,
  withoutCheckpoint,
  everyStatus,
  cancelAndFinishAreExclusive,
  finishesAfterRecordUpdates,
  finishBeforeTakeover,
  cannotFinishOtherRuns,
];
