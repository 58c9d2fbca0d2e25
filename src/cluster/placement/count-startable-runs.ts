/** Computes the demand for one pool of workers from the coordinators' queue reports. */
import type { QueueDepthReport, StartableRuns } from "../../run/store/queue-depth-reports.ts";
import type { WorkerInfo } from "../../run/worker-protocol-types.ts";
import { toPlaceable } from "./run-needs.ts";
import { findCandidates } from "./worker-filters.ts";

/** Counts the queued runs that an idle copy of `worker` could start. All runs of a report without `startable` count. */
export function countStartableRuns(reports: readonly QueueDepthReport[], worker: WorkerInfo): number {
  return sum(reports.map(({ waiting, startable }) => (startable ? countFitting(startable, worker) : waiting)));
}

function countFitting({ needs, groups }: StartableRuns, info: WorkerInfo): number {
  const idle = { info, address: "", permits: 1, active: 0, draining: false, healthy: true, loopDelayMs: 0 };
  const fits = needs.map((each) => !findCandidates([idle], toPlaceable(each)).failed);
  return sum(
    groups.map(({ counts, max = Number.POSITIVE_INFINITY }) =>
      Math.min(max, sum(counts.filter((_count, index) => fits[index]))),
    ),
  );
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
