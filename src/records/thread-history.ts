import { ownersOf } from "../checkpoint/callers-for-erasure.ts";
import { findCompanionThread } from "../checkpoint/langgraph/companion-thread.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { AuditRecordStore } from "../residency/audit/audit-record-store.ts";
import { baseRunId } from "../run/chain-links.ts";
import { isTerminal, type RunRecord } from "../run/run-record.ts";
import { noHead } from "../run/store/thread-claim-types.ts";
import { awaitsResume, loadThreadRuns } from "./cleanup-eligibility.ts";
import { deleteRunDocuments } from "./delete-thread.ts";
import { claimIdsOf, hasDeltaChannel, loadDeletableClaims } from "./hosted-graph-history.ts";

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
    await saver.prune({ threadId: this.#threadId });
    if (companion) await saver.prune({ threadId: companion, ifHead });
    return true;
  }

  /**
   * Deletes a run with its wake runs, retries and checkpoints. If it was the last to execute, `restore` must first commit
   * a copy of the checkpoint before it. The run's own record goes last, so the call can be repeated after a crash.
   */
  async deleteRun(runId: string, restore: (checkpointId: string) => Promise<unknown>): Promise<void> {
    const saver = this.#saver;
    const runs = await loadThreadRuns(saver, this.#threadId);
    if (runs.some(({ state }) => !isTerminal(state.status))) throw busy("has an unfinished run");
    const own = runs.filter(({ spec }) => spec.runId === runId || baseRunId(spec.runId) === runId);
    const isLatest = own.includes(runs.find(hasStarted)!);
    if (!isLatest && own.some(hasStarted)) await this.#checkUnused(own, runs);
    for (const { spec } of own) {
      if (spec.residency) await new AuditRecordStore(saver, this.#ports).attribute(spec);
      await deleteRunDocuments(saver, spec.runId);
    }
    if (isLatest) await this.#undo(own, restore);
    const claims = await loadDeletableClaims(saver, this.#threadId);
    for (const { spec } of own) for (const id of [...claimIdsOf(spec, claims), spec.runId]) await saver.deleteRun(id);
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

  async #undo(own: readonly RunRecord[], restore: (checkpointId: string) => Promise<unknown>): Promise<void> {
    const saver = this.#saver;
    const companion = await findCompanionThread(saver, this.#threadId);
    const claims = companion ? await loadThreadRuns(saver, companion) : [];
    const writers = own.flatMap(({ spec }) => [spec.runId, ...claimIdsOf(spec, claims)]);
    const previous = await findCheckpointOfOthers(saver, companion ?? this.#threadId, writers);
    const runs = await loadThreadRuns(saver, this.#threadId);
    const isNewer = (run: RunRecord) =>
      run.ticket > own[0]!.ticket && (hasStarted(run) || !isTerminal(run.state.status));
    if (runs.some(isNewer)) throw busy("has started another run");
    if (previous !== undefined) await restore(previous);
    else if (own.at(-1)!.state.base) {
      const text =
        "The state before this run has been deleted, so the run cannot be undone. Delete the thread instead.";
      throw new AgentmaticError("FailedPrecondition", text);
    }
    // The thread's metadata, residency rule and schedules are documents, which stay.
    else for (const id of [companion, this.#threadId]) if (id) await saver.deleteThread(id);
  }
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

function busy(reason: string): AgentmaticError {
  return new AgentmaticError(
    "ThreadBusy",
    `Cannot delete the run: its thread ${reason}. Retry when the thread is idle.`,
  );
}
