/** Explains why a queued run is not executing. Computed on request, so any coordinator can answer and nothing is stored. */

import type { RunWait } from "../../../run/api/runs-api.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import type { RunSummary } from "../../../run/run-summary.ts";
import type { Placeable, WorkerView } from "../../placement/placement-input-types.ts";
import { acceptsRuns } from "../../placement/served-versions.ts";
import { findCandidates } from "../../placement/worker-filters.ts";
import type { FallbackVersionPlanner } from "../graph-versions/fallback-version-planner.ts";
import { type ConnectionProblem, describeProblems } from "../workers/explain-connection-errors.ts";

export interface PlacementContext {
  readonly run: Placeable;
  readonly workers: readonly WorkerView[];
  readonly problems: readonly ConnectionProblem[];
  /** True if the run's queue key has reached its concurrency or rate limit. */
  readonly isThrottled: boolean;
}

export interface WaitContext extends PlacementContext {
  readonly planner: FallbackVersionPlanner;
  readonly hasConsensus: boolean;
}

export const threadWait: RunWait = { reason: "thread", message: "An earlier run on the same thread has not finished." };
export const consensusWait: RunWait = {
  reason: "consensus",
  message: "This peer cannot reach a quorum to assign runs.",
};

export async function explainWait(record: RunRecord, context: WaitContext): Promise<RunWait> {
  const versionWait = await explainVersion(record, context);
  // Reported even behind another run, so that one bulk command finds all stranded runs of a thread.
  if (versionWait?.reason === "version") return versionWait;
  if (!record.active) return threadWait;
  if (!context.hasConsensus) return consensusWait;
  return versionWait ?? explainPlacement(record, context);
}

async function explainVersion(record: RunRecord, { run, planner }: WaitContext): Promise<RunWait | undefined> {
  const versions = planner.alternatives(run);
  if (versions.length === 0) return undefined;
  const plan = await planner.plan(record, run.graph, versions, "automatic");
  const missing = `No available worker serves version ${run.graph.version} of "${run.graph.name}".`;
  if ("to" in plan) return { reason: "moving", message: `${missing} The run is about to move to version ${plan.to}.` };
  const fix = 'Start a worker of its version, or use "agentmatic runs move" or "agentmatic runs cancel".';
  return { reason: "version", message: `${missing} ${plan.obstacle} ${fix}` };
}

/** Explains a wait from the workers' state alone, without reading the store. */
export function explainPlacement(
  { spec }: RunSummary,
  { run, workers, problems, isThrottled }: PlacementContext,
): RunWait {
  const available = workers.filter(acceptsRuns);
  const { failed } = findCandidates(available, run);
  if (failed?.permanent) {
    const reason = failed.name === "zone" || failed.name === "residency" ? "residency" : "no-worker";
    const summary =
      available.length === 0
        ? `No worker is connected and accepting runs of "${run.graph.name}".`
        : `No available worker can execute the run: ${failed.explain(available, run)}.`;
    return { reason, message: problems.length === 0 ? summary : `${summary} ${describeProblems(problems, spec)}` };
  }
  if (isThrottled)
    return { reason: "limit", message: "The run's queue key has reached its concurrency or rate limit." };
  if (failed) return { reason: "capacity", message: "All workers that could execute the run are busy." };
  return { reason: "dispatch", message: "A worker is available, and the run is waiting to be dispatched to it." };
}
