/** Conformance cases for `WaitStore.replaceRun`, which changes a record in any status (P37). */
import { wokenState } from "../../../run/lifecycle/pause-transitions.ts";
import { end } from "../../../run/lifecycle/state-transitions.ts";
import type { RunRecord, RunState } from "../../../run/run-record.ts";
import { inLine } from "../../../run/store/in-line.ts";
import { activeRun, liveRuns } from "../../../run/store/run-store-interface.ts";
import type { RunChange } from "../../../run/store/wait-store-interface.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { assertFailed, assertOk, check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  finishOf,
  type HeldClaim,
  nextCommit,
  requireRun,
  toHeldClaim,
} from "../fixtures.ts";
import { admitAndPause, message, nowMs, pauseRun, wakeRuns } from "../wait-fixtures.ts";

const threadId = "thread";
const pause = { dueMs: nowMs, topics: ["paid"], scope: "" };

/** Replaces the run, and checks that the store returns and keeps the new record. */
async function replace(
  saver: Saver,
  runId: string,
  change: (run: RunRecord) => Omit<RunChange, "state"> & { readonly state?: Partial<RunState> },
): Promise<RunRecord> {
  const run = await requireRun(saver, runId);
  const changes = change(run);
  const { pause: _, ...unpaused } = run.state;
  const state = { ...unpaused, ...changes.state, revision: run.state.revision + 1 };
  const returned = await saver.waits.replaceRun(run, { ...changes, state });
  const stored = await requireRun(saver, runId);
  equal(
    [stored.state, stored.spec, stored.ticket],
    [state, changes.spec ?? run.spec, run.ticket],
    `stored run ${runId}`,
  );
  equal(returned, { ...stored, spec: { ...stored.spec, input: new Uint8Array() } }, `returned run ${runId}`);
  equal(await saver.waits.replaceRun(run, { state: { ...state, poison: 9 } }), undefined, "change of an old revision");
  return stored;
}

async function claimRun(saver: Saver, runId: string): Promise<HeldClaim> {
  return toHeldClaim(await saver.claim(claimRequest(await requireRun(saver, runId))));
}

async function finishRuns(saver: Saver, ...runIds: string[]): Promise<void> {
  for (const runId of runIds) await commitFinalStep(saver, await admitAndClaim(saver, { threadId, runId }));
}

async function listUnfinished(saver: Saver): Promise<string[]> {
  return (await saver.listRuns({ statuses: ["queued", "running"], limit: 10 })).map(({ spec }) => spec.runId);
}

async function listLive(saver: Saver): Promise<string[]> {
  const runIds: string[] = [];
  for await (const { spec } of liveRuns(saver, threadId)) runIds.push(spec.runId);
  return runIds;
}

const endsPause: ConformanceCase = {
  name: "a replaced pause ends",
  description: "ending a paused run activates the run behind it, and leaves nothing to wake",
  rules: ["P3", "P37"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    await admitAndPause(saver, pause, { threadId, runId: "a" });
    await admitRun(saver, { threadId, runId: "b" });
    equal([(await activeRun(other, threadId))?.spec.runId, await listLive(other)], ["a", ["a", "b"]], "live runs");
    await rejects(saver.deleteRun("a"), "ThreadBusy");
    const cancelled = await replace(other, "a", (run) => ({ state: end(run, "cancelled", { checkpointId: null }) }));
    equal([cancelled.active, await wakeRuns(saver), await listLive(saver)], [false, [], ["b"]], "runs after the end");
    await commitFinalStep(saver, await claimRun(saver, "b"));
    equal(await activeRun(saver, threadId), undefined, "active run of the idle thread");
  },
};

const wakesOneRun: ConformanceCase = {
  name: "a replaced pause wakes",
  description: "one run can be woken before it is due, unless another holds its thread",
  rules: ["P3", "P37"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    await admitAndPause(saver, { ...pause, holdsThread: false }, { threadId, runId: "a" });
    const holder = await admitAndClaim(saver, { threadId, runId: "b" });
    equal(await listLive(saver), ["b"], "live runs beside a pause that has released its thread");
    const paused = await requireRun(saver, "a");
    const change = { state: wokenState(paused.state, "waker", nowMs), active: true };
    equal(await other.waits.replaceRun(paused, change), undefined, "wake-up on a busy thread");
    equal(await requireRun(saver, "a"), paused, "record after the refusal");
    await commitFinalStep(saver, holder);

    const results = await Promise.all([saver, other].map(({ waits }) => waits.replaceRun(paused, change)));
    equal(results.filter((run) => run?.active).length, 1, "successful wake-ups");
    equal([await listUnfinished(saver), await wakeRuns(saver)], [["a"], []], "unfinished and due runs");
    await admitRun(saver, { threadId, runId: "c" });
    await commitFinalStep(saver, await claimRun(saver, "a"));
    await replace(saver, "a", () => ({ state: { poison: 1 } }));
    await commitFinalStep(saver, await claimRun(saver, "c"));
  },
};

const replacesSpec: ConformanceCase = {
  name: "a replaced spec",
  description: "a new spec keeps the run's claim, and every client reads and finds it",
  rules: ["P4", "P37"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    const first = { metadata: '{"n":0}', terms: "term0", settings: bytes("0"), input: bytes("x".repeat(100_000)) };
    const held = await admitAndClaim(saver, { threadId, runId: "a", ...first });
    const stale = await requireRun(other, "a");
    for (const n of [1, 2, 3]) {
      const fields = { metadata: `{"n":${n}}`, terms: `term${n}`, settings: bytes(`${n}`), maxSteps: n };
      const { spec } = await replace(saver, "a", (run) => ({ spec: { ...run.spec, ...fields } }));
      const lost = { state: { ...stale.state, revision: stale.state.revision + 1 }, spec: stale.spec };
      equal(await other.waits.replaceRun(stale, lost), undefined, "change of a stale client");
      equal((await other.listRuns({ statuses: ["running"], limit: 1 }))[0]?.spec, spec, "listed spec");
    }
    const find = async (term: string) => (await other.searchIndex?.runs({ terms: [term], limit: 9 }))?.length;
    if (other.searchIndex) equal([await find("term0"), await find("term3")], [0, 1], "hits of the old and new term");

    const before = await requireRun(saver, "a");
    assertOk(await saver.renew([held]));
    const next = await saver.waits.replaceRun(before, {
      state: { ...before.state, revision: before.state.revision + 1 },
    });
    equal(next?.state.lease, before.state.lease + 1, "lease after a concurrent renewal");
    await pauseRun(saver, held, { ...pause, holdsThread: false });
    // A store may move old records elsewhere.
    await finishRuns(saver, ...Array.from({ length: 40 }, (_, at) => `later-${at}`));
    equal((await requireRun(await open(), "a")).spec, before.spec, "spec of the old record");
    equal(await wakeRuns(other), ["a"], "woken runs");
    equal((await other.claim(claimRequest(await requireRun(other, "a")))).record.spec, before.spec, "claimed spec");
  },
};

const fencesAttempt: ConformanceCase = {
  name: "a replaced attempt",
  description: "pausing or ending a running record fences out its worker, and keeps its commits",
  rules: ["P2", "P37"],
  async run({ open }) {
    const saver = await open();
    const paused = { status: "interrupted", outcome: { checkpointId: null }, pause } as const;
    const changes = [
      { state: paused },
      { state: paused, active: false },
      { state: { ...paused, status: "dead", pause: undefined } },
    ];
    for (const [at, change] of changes.entries()) {
      const held = await admitAndClaim(saver);
      await commitStep(saver, held);
      const stored = await replace(saver, held.runId, () => change as RunChange);
      equal([stored.active, await saver.head(held.threadId)], [at === 0, held.head], "active flag and head");
      assertFailed(await saver.commit([nextCommit(held)]), "FencedOut");
      equal([await listUnfinished(saver), await wakeRuns(saver)], [[], at < 2 ? [held.runId] : []], "runs");
      if (at < 2) await commitFinalStep(saver, await claimRun(saver, held.runId));
    }
  },
};

const reopensInOrder: ConformanceCase = {
  name: "replaced endings",
  description: "ended runs can hold their thread again, or queue behind its holder in the order of their tickets",
  rules: ["P3", "P37"],
  async run({ open }) {
    const [saver, other] = [await open(), await open()];
    await finishRuns(saver, "a", "b", "c", "d");
    const queued = { status: "queued", outcome: null } as const;
    await replace(saver, "d", () => ({
      state: { status: "interrupted", pause: { topics: ["paid"], scope: "" } },
      active: true,
    }));
    await admitRun(saver, { threadId, runId: "e" });
    await replace(saver, "c", () => ({ state: { ...queued, coordinator: inLine } }));
    for (const runId of ["b", "a"])
      equal((await replace(saver, runId, () => ({ state: queued }))).active, false, "active flag");
    await replace(saver, "b", () => ({ state: { status: "cancelled", outcome: { checkpointId: null } } }));
    equal(
      [await listUnfinished(other), await listLive(other)],
      [
        ["a", "c", "e"],
        ["a", "c", "d", "e"],
      ],
      "unfinished and live runs",
    );
    await replace(saver, "c", () => ({ state: { coordinator: "owner" } }));
    const owned = await other.listRuns({
      statuses: ["queued"],
      coordinator: "owner",
      skipQueuedBy: [inLine],
      limit: 9,
    });
    equal(owned.length, 1, "runs that have left their line");

    await other.waits.send(message(threadId, "a"));
    equal(await wakeRuns(other), ["d"], "woken runs");
    for (const runId of ["d", "a", "c", "e"]) await commitFinalStep(saver, await claimRun(saver, runId));
    equal((await replace(saver, "b", () => ({ state: queued }))).active, true, "active flag on a free thread");
    const held = await claimRun(saver, "b");
    await commitStep(saver, held, { finish: finishOf(held, "dead") });
    equal([(await requireRun(other, "b")).state.status, await listUnfinished(other)], ["dead", []], "runs at the end");
    await saver.deleteThread(threadId);
    for (const runId of ["a", "b", "e"]) check(!(await other.getRun(runId)), `run ${runId} to be deleted`);
  },
};

const movesDueTime: ConformanceCase = {
  name: "a replaced due time",
  description: "a paused run wakes at its new due time, whether that is earlier or later",
  rules: ["P37"],
  async run({ open }) {
    const saver = await open();
    const announced: number[] = [];
    const error = { code: "InvalidArgument", message: "refused" } as const;
    for (const [from, to] of [
      [nowMs + 9, nowMs + 5],
      [nowMs, nowMs + 7],
    ] as const) {
      const { runId } = await admitAndPause(saver, { dueMs: from });
      const stop = saver.waits.listen((dueMs) => announced.push(dueMs));
      await replace(saver, runId, () => ({
        state: { pause: { ...pause, dueMs: to }, outcome: { checkpointId: null, error } },
      }));
      stop();
      check(
        announced.splice(0).some((dueMs) => dueMs <= to),
        "the due time to be announced",
      );
      equal(
        [await wakeRuns(saver, { nowMs: to - 1 }), await wakeRuns(saver, { nowMs: to })],
        [[], [runId]],
        "woken runs",
      );
    }
  },
};

export const replacedRunCases: readonly ConformanceCase[] = [
  endsPause,
  wakesOneRun,
  replacesSpec,
  fencesAttempt,
  reopensInOrder,
  movesDueTime,
];
