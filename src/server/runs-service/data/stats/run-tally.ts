/** Adds up runs, which arrive one by one or as groups that a store has counted. */

import type { FailureGroup, WorkflowStats } from "../../../../run/api/run-stats-api.ts";
import { errorGroupOf, failureMessageOf } from "../../../../run/errors/error-group.ts";
import { decodeModelUsage, sumByModel } from "../../../../run/model-usage.ts";
import { queuedSinceMs } from "../../../../run/run-places.ts";
import { endTimeOf, isEnding, noteOf, type RunRecord } from "../../../../run/run-record.ts";
import { isHeld } from "../../../../run/store/in-line.ts";
import { compareCodePoints } from "../../../../storage/checkpoint/code-point-order.ts";
import type { CountPeriod, RunGroup } from "../../../../storage/checkpoint/search-index-interface.ts";

const maxFailureGroups = 100;

export class RunTally {
  readonly #period: CountPeriod;
  readonly #groupsByGraph: Map<string, RunGroup[]> = new Map();
  readonly #failures: Map<string, FailureGroup> = new Map();

  constructor(period: CountPeriod) {
    this.#period = period;
  }

  isInPeriod(record: RunRecord): boolean {
    return endTimeOf(record) >= this.#period.sinceMs && endTimeOf(record) < this.#period.untilMs;
  }

  addGroup(group: RunGroup): void {
    const groups = this.#groupsByGraph.get(group.graph) ?? [];
    groups.push(group);
    this.#groupsByGraph.set(group.graph, groups);
  }

  /** The run must be unfinished, or have ended in the period. */
  addRun(run: RunRecord): void {
    const { spec, state } = run;
    const durationMs = state.outcome?.durationMs;
    this.addGroup({
      graph: spec.graph.name,
      status: state.status,
      count: 1,
      interval: Math.floor((endTimeOf(run) - this.#period.sinceMs) / this.#period.intervalMs),
      durationsMs: durationMs === undefined ? [] : [durationMs],
      modelUsage: noteOf(state).modelUsage,
      oldest: state.status === "queued" && !isHeld(state) ? { id: spec.runId, sinceMs: queuedSinceMs(run) } : undefined,
    });
  }

  addFailure(run: RunRecord): void {
    const error = run.state.outcome?.error;
    if (!error || !this.isInPeriod(run)) return;
    const [errorGroup, atMs] = [errorGroupOf(error), endTimeOf(run)];
    const known = this.#failures.get(errorGroup);
    const { node, task } = error.details ?? {};
    const example = {
      errorGroup,
      lastAtMs: atMs,
      runId: run.spec.runId,
      code: error.code,
      message: failureMessageOf(error),
      ...(node !== undefined && { node: String(node) }),
      ...(task !== undefined && { task: String(task) }),
    };
    this.#failures.set(errorGroup, {
      ...(known && known.lastAtMs > atMs ? known : example),
      count: (known?.count ?? 0) + 1,
      firstAtMs: Math.min(known?.firstAtMs ?? atMs, atMs),
    });
  }

  workflows(nowMs: number): WorkflowStats[] {
    const graphs = [...this.#groupsByGraph].sort(([a], [b]) => compareCodePoints(a, b));
    return graphs.map(([graph, groups]) => ({ graph, ...summarize(groups, this.#period, nowMs) }));
  }

  failures(): FailureGroup[] {
    const groups = [...this.#failures.values()].sort((a, b) => b.count - a.count || b.lastAtMs - a.lastAtMs);
    return groups.slice(0, maxFailureGroups);
  }
}

function summarize(groups: readonly RunGroup[], period: CountPeriod, nowMs: number): Omit<WorkflowStats, "graph"> {
  const { sinceMs, untilMs, intervalMs } = period;
  const noEnds = { succeeded: 0, failed: 0, dead: 0, cancelled: 0 };
  const counts = { queued: 0, running: 0, interrupted: 0, ...noEnds };
  const ends = Array.from({ length: Math.ceil((untilMs - sinceMs) / intervalMs) }, (_, index) => ({
    sinceMs: sinceMs + index * intervalMs,
    untilMs: Math.min(untilMs, sinceMs + (index + 1) * intervalMs),
    ...noEnds,
  }));
  let oldest: RunGroup["oldest"];
  for (const { status, count, interval, oldest: first } of groups) {
    counts[status] += count;
    if (isEnding(status)) ends[interval]![status] += count;
    if (first && first.sinceMs <= nowMs && (!oldest || first.sinceMs < oldest.sinceMs)) oldest = first;
  }
  const timed = groups.filter(({ status }) => isEnding(status) && status !== "cancelled");
  const durationsMs = Float64Array.from(timed.flatMap((group) => group.durationsMs)).sort();
  // This is the nearest-rank method, so the result is the duration of a run.
  const percentile = (percent: number) => durationsMs[Math.ceil((percent * durationsMs.length) / 100) - 1];
  const ended = groups.filter(({ status }) => isEnding(status));
  const usage = sumByModel(ended.flatMap(({ modelUsage }) => decodeModelUsage(modelUsage)));
  return {
    counts,
    ends,
    ...(usage.length > 0 && { usage }),
    ...(durationsMs.length > 0 && { medianMs: percentile(50), p95Ms: percentile(95) }),
    ...(oldest && { oldestQueued: { runId: oldest.id, sinceMs: oldest.sinceMs } }),
  };
}
