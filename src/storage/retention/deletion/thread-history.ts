import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { writerIdsOf } from "../../../run/former-records.ts";
import { zoned, zoneOf } from "../../../run/ids.ts";
import { invokeGraph } from "../../../run/lifecycle/claim-only-runs.ts";
import { findRollback } from "../../../run/lifecycle/multitask-strategies.ts";
import { buildRunSpec } from "../../../run/request/build-run-spec.ts";
import { AuditRecordStore } from "../../../run/residency/audit/audit-record-store.ts";
import { isTerminal, type RunRecord } from "../../../run/run-record.ts";
import { noHead } from "../../../run/store/thread-claim-types.ts";
import { storeTimerTask } from "../../../run/store/timer-documents.ts";
import { decodeValue, encodeValue } from "../../checkpoint/codec/state-codec.ts";
import { ownersOf } from "../../checkpoint/erasure/callers-for-erasure.ts";
import { releaseAbandonedClaim } from "../../checkpoint/langgraph/abandoned-thread-claims.ts";
import { findCompanionThread } from "../../checkpoint/langgraph/companion-thread.ts";
import { undoneCheckpointOf } from "../../checkpoint/read/undo-updates.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { type Keyed, readSignals, restoreSignal, type StoredSignal } from "../../waits/messages/stored-messages.ts";
import { awaitsResume, loadThreadRuns } from "./cleanup-eligibility.ts";
import { deleteHistoryDocuments, deleteRunDocuments } from "./delete-thread.ts";
import { endWaitingRuns } from "./end-waiting-runs.ts";
import { claimIdsOf, hasDeltaChannel, loadDeletableClaims } from "./hosted-graph-history.ts";

/** Commits a copy of a checkpoint, provided that `ifCheckpointId` is still the current one. */
type Restore = (checkpointId: string, ifCheckpointId: string | undefined) => Promise<unknown>;

const checkpointsPerPage = 20;

/** Deletes parts of a thread's history on request. Its methods throw `ThreadBusy` while a run is unfinished. */
export class ThreadHistory {
  readonly #saver: Saver;
  readonly #threadId: string;
  readonly #ports: Ports;

  constructor(saver: Saver, threadId: string, ports: Ports) {
    this.#saver = saver;
    this.#threadId = threadId;
    this.#ports = ports;
  }

  /** Keeps only the current checkpoints. Returns false for a graph with a `DeltaChannel`, which needs the others. */
  async prune(): Promise<boolean> {
    const saver = this.#saver;
    const companion = await findCompanionThread(saver, this.#threadId);
    const ifHead = (companion && (await saver.head(companion))) || noHead;
    if (companion && (await hasDeltaChannel(saver, companion))) return false;
    const runs = await loadThreadRuns(saver, this.#threadId);
    await saver.prune({ threadId: this.#threadId });
    if (companion) await saver.prune({ threadId: companion, ifHead });
    await deleteHistoryDocuments(saver, this.#threadId, runs.flatMap(writerIdsOf));
    return true;
  }

  /**
   * Deletes a run with its checkpoints, and the runs that it rolled back. If it was the last to
   * execute, `restore` must first commit a copy of the checkpoint before it. The run's own record outlives every run
   * that has executed, so the call can be repeated after a crash.
   */
  async deleteRun(runId: string, restore: Restore): Promise<void> {
    const saver = this.#saver;
    const runs = await loadThreadRuns(saver, this.#threadId);
    if (runs.some(({ state }) => !isTerminal(state.status))) throw busy("has an unfinished run");
    const own = runs.find(({ spec }) => spec.runId === runId);
    if (!own) return;
    const isLatest = own === runs.find((run) => hasStarted(run) && !isUndo(run));
    if (isLatest && isContinuation(own)) throw notUndoableError();
    // The updates that undid later runs hold copies of this run's state.
    const copies = isLatest ? runs.filter((run) => run.ticket > own.ticket && isUndo(run)) : [];
    const rolledBack = await findRolledBack(saver, own, runs);
    // A later rollback leads to an earlier one, so the oldest goes first.
    const deleted = [...copies, ...rolledBack.toReversed(), own];
    if (!isLatest && hasStarted(own)) await this.#checkUnused(deleted, runs);
    if (own.active) await endWaitingRuns(saver, this.#threadId, this.#ports);
    await this.#deleteDocuments(deleted);
    if (isLatest) await this.#undo(own, [...copies, own, ...rolledBack], restore);
    const claims = await loadDeletableClaims(saver, this.#threadId);
    for (const run of deleted) for (const id of [...claimIdsOf(run, claims), run.spec.runId]) await saver.deleteRun(id);
  }

  /** Completes the deletion of a thread's first run after a crash. Resolves with false while the thread is busy. */
  async finishUndo(runId: string): Promise<boolean> {
    try {
      // A first run has no checkpoint to restore.
      await this.deleteRun(runId, async () => {});
    } catch (thrown) {
      if (AgentmaticError.is(thrown, "ThreadBusy")) return false;
      if (!AgentmaticError.is(thrown, "FailedPrecondition")) throw thrown;
    }
    return true;
  }

  async #checkUnused(own: readonly RunRecord[], runs: readonly RunRecord[]): Promise<void> {
    if (await awaitsResume(this.#saver, this.#threadId, runs)) throw busy("is paused");
    const owners = ({ spec }: RunRecord) => ownersOf(spec).map((owner) => JSON.stringify(owner));
    const remaining = new Set(runs.filter((run) => !own.includes(run)).flatMap(owners));
    if (own.flatMap(owners).every((owner) => remaining.has(owner))) return;
    throw new AgentmaticError(
      "FailedPrecondition",
      "Erasure needs this run, because no other shows that its user wrote to the thread. Delete the thread instead.",
    );
  }

  async #deleteDocuments(runs: readonly RunRecord[]): Promise<void> {
    for (const { spec } of runs) {
      if (spec.residency) await new AuditRecordStore(this.#saver, this.#ports).attribute(spec);
      await deleteRunDocuments(this.#saver, spec.runId);
    }
    await deleteHistoryDocuments(this.#saver, this.#threadId, runs.flatMap(writerIdsOf));
  }

  /** `undone` has every run whose checkpoints must not become current again, with the oldest last. */
  async #undo(run: RunRecord, undone: readonly RunRecord[], restore: Restore): Promise<void> {
    const saver = this.#saver;
    const companion = await findCompanionThread(saver, this.#threadId);
    const claims = companion ? await loadThreadRuns(saver, companion) : [];
    const writers = undone.flatMap((each) => [...writerIdsOf(each), ...claimIdsOf(each, claims)]);
    const previous = await findCheckpointOfOthers(saver, companion ?? this.#threadId, writers);
    const head = await saver.head(this.#threadId);
    await this.#checkLatest(undone);
    if (previous !== undefined) await restore(previous, head?.checkpointId ?? undefined);
    else if (undone.at(-1)!.state.base) {
      const text =
        "The state before this run has been deleted, so the run cannot be undone. Delete the thread instead.";
      throw new AgentmaticError("FailedPrecondition", text);
    } else await this.#clear(run, undone, companion);
  }

  async #checkLatest(undone: readonly RunRecord[], placeholderId?: string): Promise<void> {
    const ticket = undone.reduce((newest, run) => Math.max(newest, run.ticket), 0);
    const isNewer = (run: RunRecord) =>
      run.ticket > ticket && run.spec.runId !== placeholderId && (hasStarted(run) || !isTerminal(run.state.status));
    if ((await loadThreadRuns(this.#saver, this.#threadId)).some(isNewer)) throw busy("has started another run");
  }

  /**
   * Empties the thread while a placeholder run keeps others from starting. The thread's metadata, residency rule and
   * schedules are documents, which stay. The signals that a later run may take are put back.
   */
  async #clear(run: RunRecord, undone: readonly RunRecord[], companion: string | undefined): Promise<void> {
    const [saver, threadId] = [this.#saver, this.#threadId];
    const runId = zoned(zoneOf(threadId), this.#ports.ids.next());
    const fields = { runId, threadId, graph: invokeGraph, input: encodeValue(null), maxSteps: 1, maxAttempts: 1 };
    const spec = buildRunSpec({ ...fields, kind: "update" }, this.#ports);
    const { record } = await saver.admit({ spec, coordinator: null, whenBusy: "reject" });
    let signals: Keyed<StoredSignal>[];
    try {
      await this.#checkLatest(undone, runId);
      const deleteTimer = companion && (await this.#deleteCompanion(companion, run));
      signals = await readSignals(saver, threadId);
      await saver.deleteThread(threadId, runId);
      // A timer whose run is gone deletes itself.
      if (deleteTimer) await deleteTimer().catch(() => undefined);
    } catch (thrown) {
      await releaseAbandonedClaim(saver, record);
      // The record stays if a run is queued behind it. Lists of runs leave it out.
      await saver.deleteRun(runId).catch(() => undefined);
      throw thrown;
    }
    for (const signal of signals) if (signal.runId === undefined) await restoreSignal(saver, threadId, signal);
  }

  /** No store deletes two threads atomically, so a timer makes sure that the thread itself follows. */
  async #deleteCompanion(companion: string, { spec }: RunRecord): Promise<() => Promise<void>> {
    const deleteTimer = await storeTimerTask(
      this.#saver,
      spec,
      { kind: "undo", createdAtMs: spec.createdAtMs },
      this.#ports,
    );
    try {
      await this.#saver.deleteThread(companion);
      return deleteTimer;
    } catch (thrown) {
      if (AgentmaticError.is(thrown, "ThreadBusy")) await deleteTimer();
      throw thrown;
    }
  }
}

/** A restored checkpoint has lost its interrupts, and the results of tasks and subgraph steps that finished before them. */
export function notUndoableError(): AgentmaticError {
  return new AgentmaticError(
    "FailedPrecondition",
    "This run continued an earlier one, so undoing it could repeat finished steps. It has stopped, and its state is kept. To go back anyway, start a run from an earlier checkpoint.",
  );
}

/** Throws `FailedPrecondition` if a rolled-back run continued another, with which it shares a checkpoint. */
async function findRolledBack(saver: Saver, run: RunRecord, runs: readonly RunRecord[]): Promise<RunRecord[]> {
  const rollback = hasStarted(run) ? await findRollback(saver, run) : undefined;
  const rolledBack = runs.filter(({ spec }) => rollback?.runIds.has(spec.runId));
  if (!rolledBack.some((each) => each.state.woken || isContinuation(each))) return rolledBack;
  const text =
    "This run rolled back a resumed run, whose writes could return if it were deleted. Delete the thread instead.";
  throw new AgentmaticError("FailedPrecondition", text);
}

function isContinuation({ spec, state }: RunRecord): boolean {
  return Boolean(state.base) && (spec.kind === "resume" || decodeValue(spec.input) === null);
}

/** Returns the ID of the newest checkpoint that none of these runs wrote. */
async function findCheckpointOfOthers(
  saver: Saver,
  threadId: string,
  runIds: readonly string[],
): Promise<string | undefined> {
  for (let cursor = {}; ; ) {
    const page = await saver.list({ threadId, limit: checkpointsPerPage, ...cursor });
    const found = page.find(({ checkpoint }) => !runIds.includes(checkpoint.runId));
    if (found || page.length < checkpointsPerPage) return found?.checkpoint.checkpointId;
    cursor = { before: page.at(-1)!.checkpoint.checkpointId };
  }
}

function hasStarted({ state }: RunRecord): boolean {
  return state.base !== undefined;
}

function isUndo({ spec }: RunRecord): boolean {
  return undoneCheckpointOf(spec) !== undefined;
}

function busy(reason: string): AgentmaticError {
  return new AgentmaticError(
    "ThreadBusy",
    `Cannot delete the run: its thread ${reason}. Retry when the thread is idle.`,
  );
}
