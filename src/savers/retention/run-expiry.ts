import { callersOf } from "../../checkpoint/run-callers.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { AgentmaticError } from "../../errors.ts";
import type { RunRecord, RunStatus } from "../../run/record.ts";
import { threadOf } from "../../run/store/langgraph-thread-ids.ts";
import { eachRun, maxRunsPerQuery } from "../../run/store/run-store.ts";
import { PeriodicSweep, type SweepOptions } from "./periodic-sweep.ts";
import { withoutRefresh } from "./refreshed-saver.ts";
import { awaitsResume, loadThreadRuns } from "./thread-runs.ts";

/** Options for `RunExpiry`. */
export type RunExpiryOptions = SweepOptions;

/** Dead-lettered runs are not among these: they wait for an operator. */
const expirableStatuses: readonly RunStatus[] = ["succeeded", "interrupted", "failed", "cancelled"];
const maxDeletionsPerSweep = 10_000;

/**
 * Deletes runs that finished more than `ttlMs` ago, with their input and checkpoints. The thread's current state is
 * unchanged.
 *
 * These runs are kept: each caller's newest run on a thread (`erase` finds a person's threads by it), dead-lettered
 * runs, runs with an undelivered webhook, and all runs of a thread that is busy or waits for a human.
 *
 * @example
 * const expiry = new RunExpiry(saver, { ttlMs: 30 * 24 * 60 * 60 * 1000 });
 * expiry.start();
 */
export class RunExpiry extends PeriodicSweep {
  readonly #saver: Saver;

  /** @throws `InvalidArgument` if a duration is not positive. */
  constructor(saver: Saver, options: RunExpiryOptions) {
    super("runs", options);
    this.#saver = withoutRefresh(saver);
  }

  async sweep(): Promise<number> {
    const beforeMs = this.ports.clock.wallMs() - this.ttlMs;
    const swept = new Set<string>();
    let deleted = 0;
    for await (const { spec } of eachRun(this.#saver, { statuses: expirableStatuses, limit: maxRunsPerQuery })) {
      // LangGraph.js rebuilds delta channels from old checkpoints, so its own threads are pruned by `AgentmaticSaver`.
      const isLangGraphThread = threadOf(spec.threadId) !== undefined;
      if (spec.createdAtMs >= beforeMs || isLangGraphThread || swept.has(spec.threadId)) continue;
      swept.add(spec.threadId);
      deleted += await this.#sweepThread(spec.threadId, beforeMs);
      if (deleted >= maxDeletionsPerSweep) break;
    }
    return deleted;
  }

  async #sweepThread(threadId: string, beforeMs: number): Promise<number> {
    let deleted = 0;
    try {
      const runs = await loadThreadRuns(this.#saver, threadId);
      const candidates = supersededRuns(runs);
      if (candidates.length === 0 || (await awaitsResume(this.#saver, threadId, runs))) return 0;
      for (const run of candidates) {
        if (!(await this.#hasExpired(run, beforeMs))) continue;
        await this.#saver.deleteRun(run.spec.runId);
        deleted += 1;
      }
    } catch (thrown) {
      // A busy or unreadable thread must not stop the sweep of the others.
      if (!AgentmaticError.is(thrown, "ThreadBusy", "DataLoss", "FailedPrecondition")) throw thrown;
    }
    return deleted;
  }

  async #hasExpired({ spec, state }: RunRecord, beforeMs: number): Promise<boolean> {
    if (!expirableStatuses.includes(state.status) || spec.createdAtMs >= beforeMs) return false;
    // A run record has no end time, so the time of its last checkpoint is used.
    const [last] = await this.#saver.list({ threadId: spec.threadId, runId: spec.runId, limit: 1 });
    if ((last?.checkpoint.atMs ?? 0) >= beforeMs) return false;
    return (await this.#saver.getDocument(`webhook/${spec.runId}`)) === undefined;
  }
}

/** Selects the runs that are neither the thread's newest nor any caller's newest. `runs` are newest first. */
function supersededRuns(runs: readonly RunRecord[]): RunRecord[] {
  const seenCallers = new Set<string>();
  return runs.filter(({ spec }, index) => {
    const seenBefore = seenCallers.size;
    for (const caller of callersOf(spec)) seenCallers.add(caller);
    return index > 0 && seenCallers.size === seenBefore;
  });
}
