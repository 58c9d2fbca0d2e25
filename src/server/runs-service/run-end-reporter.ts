/** Calls an application's `onRunEnd` for the chains that end at its coordinator. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError, type ErrorValue } from "../../errors.ts";
import { linkKindOf, submittedRunId } from "../../run/chain-links.ts";
import { fromRunErrorValue } from "../../run/errors/serialize-error-cause.ts";
import { type Owner, ownerOf } from "../../run/owner.ts";
import {
  anyone,
  currentGraph,
  isEnding,
  type ResidencyRule,
  type RunRecord,
  type RunStatus,
} from "../../run/run-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readUnreportedUsage, sinceLastEnding } from "../../storage/model-calls/unreported-usage.ts";
import { mayChangeThread, readChain } from "../../storage/waits/chain/read-chain.ts";
import { readRunStanding } from "../../storage/waits/chain/run-standing.ts";
import { Semaphore } from "../../util/semaphore.ts";
import { orTimeout } from "../../util/stream-keepalive.ts";

/** The argument of `onRunEnd`. */
export interface EndedRun {
  /** The ID that `submit` returned. It is the same after waits, answers and retries. */
  readonly runId: string;
  readonly threadId: string;
  readonly status: Extract<RunStatus, "succeeded" | "failed" | "cancelled" | "dead">;
  readonly graph: { readonly name: string; readonly version: string };
  readonly owner: Owner;
  /** Its `cause` is a copy of what the node threw, with its stack. */
  readonly error?: AgentmaticError;
  /** The stored model calls since the run started or last ended, so that the reports add up. A child has a report of its own. */
  readonly usage: {
    readonly calls: number;
    readonly inputTokens: number;
    readonly outputTokens: number;
    readonly cost: number;
  };
  /** If present, send the error only to services in these regions, because it may quote the run's data. */
  readonly residency?: ResidencyRule;
  readonly parentRunId?: string;
}

export type OnRunEnd = (run: EndedRun) => unknown;

/** Reports beyond this many unfinished ones are dropped. */
const maxPendingReports = 10_000;
/** Adding up the usage reads the run's commits, which must not starve other runs of connections. */
const maxConcurrentReads = 4;
const maxCloseWaitMs = 10_000;

export class RunEndReporter {
  readonly #coordinator: CoordinatorCore;
  readonly #onRunEnd: OnRunEnd;
  readonly #pending: Set<Promise<void>> = new Set();
  readonly #reads: Semaphore = new Semaphore({
    permits: maxConcurrentReads,
    maxWaiting: maxPendingReports,
    resource: "the store",
  });

  constructor(coordinator: CoordinatorCore, onRunEnd: OnRunEnd) {
    this.#coordinator = coordinator;
    this.#onRunEnd = onRunEnd;
    coordinator.onEnded(({ status }, { runId, threadId, kind }, hadEnded) => {
      if (hadEnded) return;
      if (kind === "input" && threadId !== runId) this.#add(runId, () => this.#readReplaced(runId));
      if (isEnding(status)) this.#add(runId, () => this.#read(runId, coordinator.id));
    });
    coordinator.onUnassignedRunCancelled((runId) => this.#add(runId, () => this.#read(runId, anyone)));
  }

  /** Waits for the unfinished reports, within a limit. */
  async close(): Promise<void> {
    if (this.#pending.size === 0) return;
    const { timers, logger } = this.#coordinator.ports;
    if (await orTimeout(Promise.all(this.#pending), timers, maxCloseWaitMs)) return;
    logger.log("warn", "Closing before onRunEnd has finished", { count: this.#pending.size });
  }

  #add(runId: string, read: () => Promise<EndedRun | undefined>): void {
    // An error's message may quote the run's data, and logs may leave its region.
    const warn = (code: string) => this.#coordinator.ports.logger.log("warn", "onRunEnd failed", { runId, code });
    if (this.#pending.size >= maxPendingReports) return void warn("ResourceExhausted");
    const report: Promise<void> = this.#report(read)
      .catch((thrown: unknown) => warn(AgentmaticError.from(thrown).code))
      .finally(() => this.#pending.delete(report));
    this.#pending.add(report);
  }

  async #report(read: () => Promise<EndedRun | undefined>): Promise<void> {
    const ended = await this.#reads.run(read);
    if (ended) await this.#onRunEnd(ended);
  }

  async #read(runId: string, coordinatorId: string): Promise<EndedRun | undefined> {
    const { saver, enforcer } = this.#coordinator;
    const run = await saver.getRun(runId);
    // Every coordinator that follows a run sees it end, and only its owner reports that.
    if (run?.state.coordinator !== coordinatorId || !(await enforcer.mayReadRun(run.spec))) return undefined;
    const { status, outcome } = run.state;
    return isEnding(status) ? await this.#describe(run, status, outcome?.error) : undefined;
  }

  /** Reads the paused run that this run's input has replaced, if any. None of that run's own records ends it. */
  async #readReplaced(runId: string): Promise<EndedRun | undefined> {
    const { saver, enforcer, id } = this.#coordinator;
    const run = await saver.getRun(runId);
    if (run?.state.coordinator !== id || !run.state.base || !mayChangeThread(run)) return undefined;
    if (run.spec.fromCheckpointId !== undefined || !(await enforcer.mayReadRun(run.spec))) return undefined;
    const base = await saver.get(run.spec.threadId, "", run.state.base, { waitsOnly: true });
    const writer = base && (await saver.getRun(base.checkpoint.runId));
    if (writer?.spec.threadId !== run.spec.threadId || writer.state.status === "succeeded") return undefined;
    const { latest, status, error } = await readRunStanding(saver, writer);
    const isReplaced = status === "cancelled" && latest.state.status === "interrupted";
    return isReplaced ? await this.#describe(latest, status, error) : undefined;
  }

  async #describe(
    run: RunRecord,
    status: EndedRun["status"],
    error: ErrorValue | undefined,
  ): Promise<EndedRun | undefined> {
    const { saver } = this.#coordinator;
    const { spec } = run;
    const runs = await readRunsSinceLastEnding(saver, run);
    if (runs.length === 0) return undefined;
    return {
      runId: submittedRunId(spec),
      threadId: spec.threadId,
      status,
      graph: currentGraph(run),
      owner: ownerOf(spec),
      ...(error && { error: fromRunErrorValue(error) }),
      usage: await readUnreportedUsage(saver, runs),
      ...(spec.residency && { residency: spec.residency }),
      ...(spec.parent && { parentRunId: spec.parent.runId }),
    };
  }
}

/** Returns none if the run ends nothing: a state update, a rejected answer, an overtaken wake run or a second cancellation. */
async function readRunsSinceLastEnding(saver: Saver, run: RunRecord): Promise<readonly RunRecord[]> {
  if (run.spec.kind === "input" && !linkKindOf(run.spec)) return [run];
  const chain = await readChain(saver, run);
  const earlier = chain.filter(({ ticket }) => ticket < run.ticket);
  const isRepeated = linkKindOf(run.spec) === "wake" && earlier.at(-1)?.state.status === "cancelled";
  if (chain.length === 0 || isRepeated) return [];
  return [...sinceLastEnding(earlier), run];
}
