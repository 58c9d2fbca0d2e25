/** Conformance cases for run records: compare-and-set, terminal states and queries (P11). */

import { adopt, handOff } from "../../../run/lifecycle/state-transitions.ts";
import type { RunRecord, RunState } from "../../../run/run-record.ts";
import { inLine, isInLine } from "../../../run/store/in-line.ts";
import type { RunQuery } from "../../../run/store/run-store-interface.ts";
import { assertFailed, assertOk, assertOutcomes, check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  admitRun,
  claimRequest,
  commitFinalStep,
  commitStep,
  dumpThread,
  endState,
  finishOf,
  freshId,
  handOffRun,
  newSpec,
  nextCommit,
  requireRun,
  taskWrites,
  toHeldClaim,
} from "../fixtures.ts";

const compareAndSet: ConformanceCase = {
  description: "rejects an update based on a stale revision as Conflict",
  name: "a change decided on an old read is a Conflict, and changes nothing",
  rules: ["P11"],
  async run({ open }) {
    const [a, b] = [await open(), await open()];
    const record = await admitRun(a);
    const { runId } = record.spec;
    const adopted = await a.updateRun(runId, adopt(record, "coordinator-a"));
    equal([adopted.state.coordinator, adopted.state.revision], ["coordinator-a", 2], "state after the first change");
    equal(await requireRun(b, runId), adopted, "record as another client reads it");
    await rejects(b.updateRun(runId, adopt(record, "coordinator-b")), "Conflict");
    await rejects(b.updateRun(runId, { ...adopted.state, coordinator: "b" }), "Conflict");
    await rejects(b.updateRun(runId, { ...adopted.state, coordinator: "b", revision: 9 }), "Conflict");
    equal(await requireRun(a, runId), adopted, "record after refused changes");
    await rejects(a.updateRun("unknown-run", adopted.state), "NotFound");
    check((await a.getRun("unknown-run")) === undefined, "no record to appear from a refused change");
  },
};

const staleHandOffConflicts: ConformanceCase = {
  description: "rejects a hand-off as Conflict if the run was claimed since it was read",
  name: "a hand-off decided before a claim is a Conflict after it",
  rules: ["P11"],
  async run({ open }) {
    const saver = await open();
    const record = await admitRun(saver);
    const late = handOff(record, "coordinator-2", "lost", 0);
    const claim = await saver.claim(claimRequest(record));
    await rejects(saver.updateRun(record.spec.runId, late), "Conflict");
    equal(await requireRun(saver, record.spec.runId), claim.record, "record");
  },
};

const concurrentUpdatesHaveOneWinner: ConformanceCase = {
  description: "accepts one concurrent update per revision",
  name: "changes by several clients at once: one goes through for each revision",
  rules: ["P11"],
  async run({ open }) {
    const savers = [await open(), await open(), await open(), await open()];
    let record = await admitRun(savers[0]!);
    for (let round = 0; round < 25; round++) {
      const names = savers.map((_, index) => `coordinator-${round}-${index}`);
      const results = await Promise.allSettled(
        savers.map((saver, index) => saver.updateRun(record.spec.runId, adopt(record, names[index]!))),
      );
      const winners = results.flatMap((result, index) => (result.status === "fulfilled" ? [index] : []));
      equal(winners.length, 1, "successful updates");
      for (const result of results) {
        if (result.status === "rejected") await rejects(Promise.reject(result.reason), "Conflict");
      }
      record = await requireRun(savers[0]!, record.spec.runId);
      equal([record.state.coordinator, record.state.revision], [names[winners[0]!], round + 2], "state");
    }
  },
};

const stateRoundTrips: ConformanceCase = {
  description: "round-trips a run's state, including its history and error",
  name: "a state comes back as it was written, its history and its error included",
  rules: ["P11", "port"],
  async run({ open }) {
    const saver = await open();
    const record = await admitRun(saver);
    const { runId } = record.spec;
    await saver.claim(claimRequest(record, { owner: "worker-ü" }));
    const handed = handOff(await requireRun(saver, runId), "coordinator-2", "lost", 123.5);
    check(
      handed.poison === 1 && handed.history.length === 1,
      "a worker lost without progress to increment the poison count",
    );
    await saver.updateRun(runId, handed);
    const error = {
      code: "DeadLettered",
      message: "3 workers\n\u2028 lost",
      details: { count: 3, final: true },
    } as const;
    const dead: RunState = {
      ...handed,
      status: "dead",
      revision: handed.revision + 1,
      outcome: { checkpointId: null, error },
    };
    const answer = await saver.updateRun(runId, dead);
    const read = await requireRun(await open(), runId);
    equal(read, answer, "stored record compared with the updateRun result");
    equal({ ...read.state, lease: 0 }, { ...dead, lease: 0 }, "state");
  },
};

const terminalStateIsFinal: ConformanceCase = {
  description: "rejects updates, claims and writes for a run in a terminal state",
  name: "a terminal state absorbs: no change by a coordinator, no claim, no write",
  rules: ["P11"],
  async run({ open }) {
    const saver = await open();
    for (const status of ["cancelled", "failed", "dead"] as const) {
      const record = await admitRun(saver);
      const { runId } = record.spec;
      const ended = await saver.updateRun(runId, endState(record, status));
      equal([ended.state.status, ended.active], [status, false], "ended run");
      const revived: RunState = { ...ended.state, status: "queued", revision: ended.state.revision + 1 };
      await rejects(saver.updateRun(runId, revived), "Conflict");
      await rejects(saver.updateRun(runId, { ...revived, status: "succeeded" }), "Conflict");
      await rejects(saver.claim(claimRequest(record)), "StaleAttempt");
      equal(await requireRun(saver, runId), ended, "record");
    }
  },
};

const endedByCoordinator: ConformanceCase = {
  description: "ending a run by update raises the epoch, fences out its owner and activates the next run",
  name: "a run ended by its coordinator: the epoch rises, the live fence is out, the next queued run is active",
  rules: ["P2", "P9", "P11"],
  async run({ open }) {
    const [worker, coordinator] = [await open(), await open()];
    const held = await admitAndClaim(worker);
    await commitStep(worker, held);
    const { threadId, runId, fence } = held;
    const next = await admitRun(worker, { threadId });
    const after = await admitRun(worker, { threadId });
    await coordinator.updateRun(runId, endState(await requireRun(coordinator, runId), "cancelled"));
    const before = await dumpThread(worker, threadId, [runId, next.spec.runId, after.spec.runId]);
    assertFailed(await worker.commit([nextCommit(held)]), "FencedOut");
    assertFailed(await worker.commit([nextCommit(held, { finish: finishOf(held) })]), "FencedOut");
    assertFailed(await worker.putWrites([{ fence, writes: [taskWrites(held, "t")] }]), "FencedOut");
    assertOutcomes(await worker.renew([{ fence, runId }]), "FencedOut");
    assertOutcomes(await worker.renew([{ fence, runId: next.spec.runId }]), "FencedOut");
    const raised = { ...fence, epoch: fence.epoch + 1 };
    assertFailed(await worker.commit([nextCommit({ ...held, fence: raised })]), "FencedOut");
    equal(
      await dumpThread(worker, threadId, [runId, next.spec.runId, after.spec.runId]),
      before,
      "thread after late writes",
    );
    equal(
      before.runs.map((run) => run?.active),
      [false, true, false],
      "active runs",
    );
    const claim = await coordinator.claim(claimRequest(next));
    check(claim.fence.epoch > fence.epoch + 1, "both the cancellation and the claim to raise the epoch");
    equal(claim.head, held.head, "head that the next run starts from");
  },
};

const repeatedCommitAfterEnd: ConformanceCase = {
  description: "a commit retried after a coordinator ended its run is FencedOut",
  name: "a commit issued again after its run was ended from outside is FencedOut, and the end stands",
  rules: ["P7", "P11"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const commit = nextCommit(held);
    assertOk(await saver.commit([commit]));
    await saver.updateRun(held.runId, endState(await requireRun(saver, held.runId), "failed"));
    assertFailed(await (await open()).commit([commit]), "FencedOut");
    equal((await requireRun(saver, held.runId)).state.status, "failed", "status");
  },
};

const skipsCancelledQueuedRun: ConformanceCase = {
  description: "skips a queued run that was ended, without affecting the active run",
  name: "a queued run behind the active one can be ended: the active one goes on, and the ended one is passed over",
  rules: ["P9", "P11"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const { threadId } = held;
    const ended = await admitRun(saver, { threadId });
    const kept = await admitRun(saver, { threadId });
    await (await open()).updateRun(ended.spec.runId, endState(ended, "cancelled"));
    await commitStep(saver, held);
    assertOutcomes(await saver.renew([{ fence: held.fence, runId: held.runId }]), "ok");
    await commitFinalStep(saver, held);
    equal(
      (await requireRun(saver, kept.spec.runId)).active,
      true,
      "active flag of the run queued after the cancelled one",
    );
    await saver.claim(claimRequest(kept));
  },
};

const adoptedUnderClaim: ConformanceCase = {
  description: "updates that do not end a run keep its claim valid",
  name: "changes that do not end a run leave its claim in force",
  rules: ["P11"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    await saver.updateRun(held.runId, adopt(await requireRun(saver, held.runId), "coordinator-2"));
    await commitStep(saver, held);
    await handOffRun(saver, held.runId);
    await commitStep(saver, held);
    equal((await requireRun(saver, held.runId)).headSeq, 2, "commits");
  },
};

const queries: ConformanceCase = {
  description: "lists runs by status, thread and coordinator in code point order, with pagination",
  name: "runs are listed by status, thread and coordinator, in code-point order of their ids, page by page",
  rules: ["P11", "P12"],
  async run({ open }) {
    const saver = await open();
    const ids = ["B", "a", "a-1", "b", "é", "\ufffd", "\u{1f600}"];
    for (const [index, runId] of [...ids.entries()].reverse()) {
      const coordinator = index === 0 ? null : `coordinator-${index % 2}`;
      const spec = newSpec({ runId, threadId: index < 3 ? "shared" : freshId("thread") });
      await saver.admit({ spec, coordinator, whenBusy: "enqueue" });
    }
    await saver.claim(claimRequest(await requireRun(saver, "b")));
    await commitFinalStep(saver, toHeldClaim(await saver.claim(claimRequest(await requireRun(saver, "é")))));
    const other = await open();
    const list = async (query: Omit<RunQuery, "limit">, limit = 100) =>
      (await other.listRuns({ ...query, limit })).map((record) => record.spec.runId);
    equal(await list({}), ids, "all runs");
    equal(await list({ statuses: ["queued"] }), ["B", "a", "a-1", "\ufffd", "\u{1f600}"], "queued");
    equal(await list({ statuses: ["running", "succeeded"] }), ["b", "é"], "running or succeeded");
    equal(await list({ statuses: ["dead"] }), [], "dead");
    equal(await list({ statuses: [] }), [], "runs for an empty status filter");
    equal(await list({ threadId: "shared" }), ["B", "a", "a-1"], "runs of a thread");
    equal(await list({ threadId: "unknown" }), [], "runs of an unknown thread");
    equal(await list({ coordinator: "coordinator-1" }), ["a", "b", "\ufffd"], "runs of a coordinator");
    equal(
      await list({ notCoordinator: "coordinator-1" }),
      ["B", "a-1", "é", "\u{1f600}"],
      "runs matching notCoordinator",
    );
    equal(await list({ notCoordinator: "coordinator-1", statuses: ["queued"] }), ["B", "a-1", "\u{1f600}"], "both");
    equal(await list({ after: "a-1" }), ["b", "é", "\ufffd", "\u{1f600}"], "runs after an ID");
    equal(await list({ after: "aa" }), ["b", "é", "\ufffd", "\u{1f600}"], "runs after an unknown ID");
    const paged: string[] = [];
    for (;;) {
      const after = paged.at(-1);
      const page = await list(after === undefined ? {} : { after }, 3);
      paged.push(...page);
      if (page.length < 3) break;
    }
    equal(paged, ids, "pages of three");
  },
};

const runsInLines: ConformanceCase = {
  description: "lists the runs that wait in a line as queued, and never skips one that has left its line",
  name: "a run in a line is listed as queued, and skipQueuedBy leaves it out only while it waits there",
  rules: ["P11", "P12"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const give = async (runId: string, coordinator: string) =>
      await saver.updateRun(runId, adopt(await requireRun(saver, runId), coordinator));
    for (const runId of ["a", "b", "c", "d", "e", "f"]) await admitRun(saver, { runId });
    for (const runId of ["a", "c", "d", "e", "f"]) await give(runId, inLine);
    for (const coordinator of ["next", inLine, "next"]) await give("c", coordinator);
    await saver.claim(claimRequest(await requireRun(saver, "d")));
    await saver.updateRun("f", endState(await requireRun(saver, "f"), "cancelled"));
    const list = async (query: Partial<RunQuery>) =>
      await other.listRuns({ statuses: ["queued", "running"], limit: 10, ...query });
    const ids = (records: readonly RunRecord[]) => records.map(({ spec }) => spec.runId);
    equal(ids(await list({})), ["a", "b", "c", "d", "e"], "unfinished runs");
    equal(ids(await list({ after: "a", limit: 2 })), ["b", "c"], "a page of them");
    equal(ids(await list({ coordinator: inLine, statuses: ["queued"] })), ["a", "e"], "runs in a line");
    equal(ids(await list({ coordinator: "next" })), ["c"], "runs of a coordinator");
    equal(ids(await list({ statuses: ["running"] })), ["d"], "running runs");
    const recovered = (await list({ skipQueuedBy: [inLine] })).filter(({ state }) => !isInLine(state));
    equal(ids(recovered), ["b", "c", "d"], "runs outside lines");
  },
};

const limits: ConformanceCase = {
  description: "rejects a list limit that is not an integer from 1 to 1,000",
  name: "a limit of runs or checkpoints is a whole number from 1 to 1,000, and the error names it",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    await commitStep(saver, held);
    for (const limit of [0, -1, 1001, 1.5, Number.NaN, Number.POSITIVE_INFINITY]) {
      const forRuns = await rejects(saver.listRuns({ limit }), "InvalidArgument");
      const forCheckpoints = await rejects(saver.list({ threadId: held.threadId, limit }), "InvalidArgument");
      for (const error of [forRuns, forCheckpoints]) {
        check(error.message.includes("limit") && error.details.field === "limit", "the error to name the field");
      }
    }
    for (const limit of [1, 1000]) {
      equal((await saver.listRuns({ limit })).length, 1, "runs");
      equal((await saver.list({ threadId: held.threadId, limit })).length, 1, "checkpoints");
    }
  },
};

export const runCases: readonly ConformanceCase[] = [
  compareAndSet,
  staleHandOffConflicts,
  concurrentUpdatesHaveOneWinner,
  stateRoundTrips,
  terminalStateIsFinal,
  endedByCoordinator,
  repeatedCommitAfterEnd,
  skipsCancelledQueuedRun,
  adoptedUnderClaim,
  queries,
  runsInLines,
  limits,
];
