/** Calls an application's `onRunEnd` for the chains that end at its coordinator. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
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
import { readChain } from "../../storage/waits/chain/read-chain.ts";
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
    coordinator.onEnded(({ status }, { runId }, hadEnded) => {
      if (!hadEnded && isEnding(status)) this.#add(runId, coordinator.id);
    });
    coordinator.onUnassignedRunCancelled((runId) => this.#add(runId, anyone));
  }

  /** Waits for the unfinished reports, within a limit. */
  async close(): Promise<void> {
    if (this.#pending.size === 0) return;
    const { timers, logger } = this.#coordinator.ports;
    if (await orTimeout(Promise.all(this.#pending), timers, maxCloseWaitMs)) return;
    logger.log("warn", "Closing before onRunEnd has finished", { count: this.#pending.size });
  }

  #add(runId: string, coordinatorId: string): void {
    // An error's message may quote the run's data, and logs may leave its region.
    const warn = (code: string) => this.#coordinator.ports.logger.log("warn", "onRunEnd failed", { runId, code });
    if (this.#pending.size >= maxPendingReports) return void warn("ResourceExhausted");
    const report: Promise<void> = this.#report(runId, coordinatorId)
      .catch((thrown: unknown) => warn(AgentmaticError.from(thrown).code))
      .finally(() => this.#pending.delete(report));
    this.#pending.add(report);
  }

  async #report(runId: string, coordinatorId: string): Promise<void> {
    const ended = await this.#reads.run(() => this.#read(runId, coordinatorId));
    if (ended) await this.#onRunEnd(ended);
  }

  async #read(runId: string, coordinatorId: string): Promise<EndedRun | undefined> {
    const { saver, enforcer } = this.#coordinator;
    const run = await saver.getRun(runId);
    // Every coordinator that follows a run sees it end, and only its owner reports that.
    if (run?.state.coordinator !== coordinatorId || !(await enforcer.mayReadRun(run.spec))) return undefined;
    const { spec, state } = run;
    const runs = await readRunsSinceLastEnding(saver, run);
    if (runs.length === 0 || !isEnding(state.status)) return undefined;
    const error = state.outcome?.error;
    return {
      runId: submittedRunId(spec),
      threadId: spec.threadId,
      status: state.status,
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
