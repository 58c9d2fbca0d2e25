/**
 * Moves queued runs to another version of their graph once no worker serves their own.
 *
 * A move is a hand-off that names the new version. It is one compare-and-set on the run record, so it survives crashes and
 * makes any dispatch to the old version stale. The run keeps its ID, its checkpoints and its place on the thread.
 */

import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { moveToVersion } from "../../../run/lifecycle/state-transitions.ts";
import { currentGraph, logNames, type RunRecord } from "../../../run/run-record.ts";
import { updateRunRecord } from "../../../run/store/update-run-record.ts";
import { baseVersion, servesVersion } from "../../../run/versions/graph-version.ts";
import type { WorkerInfo } from "../../../run/worker-protocol-types.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import type { Placeable, WorkerView } from "../../placement/placement-input-types.ts";
import { availableVersions } from "../../placement/served-versions.ts";
import { placementClass } from "../../placement/worker-filters.ts";
import type { TrackedRun } from "../tracking/tracked-run.ts";
import { type FallbackVersionPlanner, versionKey } from "./fallback-version-planner.ts";

export interface RunMoverOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly coordinatorId: string;
  /** How long a version must be missing before its runs move. Its worker may only be restarting or reconnecting. */
  readonly graceMs: number;
  readonly planner: FallbackVersionPlanner;
  readonly workers: () => readonly WorkerView[];
  readonly queued: () => readonly TrackedRun[];
  readonly placeable: (run: RunRecord | TrackedRun) => Placeable;
  /** Called when a run's record has changed and the run must be placed again. */
  readonly requeue: (record: RunRecord) => void;
  /** Called when a tracked run's copy of its record is outdated. */
  readonly reread: (tracked: TrackedRun) => void;
}

const scanIntervalMs = 250;
/** A scan visits every queued run, so a long queue with nothing to move is scanned less often. */
const idleScanMsPerRun = 0.5;
const maxScanIntervalMs = 30_000;
/** How often a run that cannot move is checked again while no new worker connects. */
const recheckMs = 30_000;
const maxMovesPerScan = 64;
const maxMissingVersions = 1_000;

export class RunMover {
  readonly #options: RunMoverOptions;
  /** When each version was first found missing, in monotonic time. */
  readonly #missingSinceMs: Map<string, number> = new Map();
  #nextCheckMs: WeakMap<TrackedRun, number> = new WeakMap();
  #cancelTimer: (() => void) | undefined;
  #closed = false;

  constructor(options: RunMoverOptions) {
    this.#options = options;
  }

  /** Scans the queue periodically until it is empty. */
  watchQueue(delayMs: number = scanIntervalMs): void {
    if (this.#closed) return;
    this.#cancelTimer ??= this.#options.ports.timers.after(delayMs, async () => {
      const due = this.#dueRuns();
      await Promise.all(due.map((tracked) => this.#tryMove(tracked)));
      this.#cancelTimer = undefined;
      const { length } = this.#options.queued();
      const idleMs = due.length > 0 ? 0 : Math.min(maxScanIntervalMs, length * idleScanMsPerRun);
      if (length > 0) this.watchQueue(Math.max(scanIntervalMs, idleMs));
    });
  }

  workerUp({ graphs }: WorkerInfo): void {
    this.#nextCheckMs = new WeakMap();
    for (const { name, version } of graphs) {
      for (const served of [version, baseVersion(version)])
        this.#missingSinceMs.delete(versionKey({ name, version: served }));
    }
  }

  close(): void {
    this.#closed = true;
    this.#cancelTimer?.();
  }

  /** Moves a run at an operator's request: see `RunsApi.move`. */
  async force(record: RunRecord, wanted: string | undefined): Promise<void> {
    const { planner, placeable, workers } = this.#options;
    const run = placeable(record);
    const reject = (problem: string) =>
      new AgentmaticError("FailedPrecondition", `Run ${run.runId} was not moved. ${problem}`);
    const available = availableVersions(workers(), run);
    const versions = available.filter((version) => wanted === undefined || servesVersion(version, wanted));
    if (versions.some((version) => servesVersion(version, run.graph.version))) return;
    if (record.state.status !== "queued") throw reject(`It is ${record.state.status}, and only queued runs can move.`);
    if (versions.length === 0) {
      const what = wanted === undefined ? "any version" : `version ${wanted}`;
      throw reject(`No worker that may execute it serves ${what} of "${run.graph.name}". Start one first.`);
    }
    const plan = await planner.plan(record, run.graph, versions, "forced");
    if ("obstacle" in plan) throw reject(`${plan.obstacle} Deploy a version that can continue it, or cancel it.`);
    if (!(await this.#move(record, plan.to))) throw reject("Its status changed during the move. Try again.");
  }

  #dueRuns(): readonly TrackedRun[] {
    const { queued, placeable, ports } = this.#options;
    const nowMs = ports.clock.monotonicMs();
    const overdueByClass = new Map<string, boolean>();
    const due = queued().filter((tracked) => {
      if (nowMs < (this.#nextCheckMs.get(tracked) ?? nowMs)) return false;
      const run = placeable(tracked);
      const key = placementClass(run);
      if (!overdueByClass.has(key)) overdueByClass.set(key, this.#isOverdue(run, nowMs));
      return overdueByClass.get(key);
    });
    return due.slice(0, maxMovesPerScan);
  }

  #isOverdue(run: Placeable, nowMs: number): boolean {
    if (this.#options.planner.alternatives(run).length === 0) return false;
    if (this.#missingSinceMs.size > maxMissingVersions) this.#missingSinceMs.clear();
    const key = versionKey(run.graph);
    const sinceMs = this.#missingSinceMs.get(key) ?? nowMs;
    this.#missingSinceMs.set(key, sinceMs);
    return nowMs - sinceMs >= this.#options.graceMs;
  }

  /** Never rejects: a later scan tries again. */
  async #tryMove(tracked: TrackedRun): Promise<void> {
    const { saver, planner, placeable, reread, ports, graceMs } = this.#options;
    // `workerUp` replaces the map. Keeping the old one lets a worker that connects during this check trigger another.
    const nextCheckMs = this.#nextCheckMs;
    const names = logNames(tracked.record.spec);
    try {
      const record = await saver.getRun(tracked.runId);
      if (record?.state.revision !== tracked.record.state.revision) return reread(tracked);
      const run = placeable(record);
      const versions = planner.alternatives(run);
      if (versions.length === 0) return;
      const plan = await planner.plan(record, run.graph, versions, "automatic");
      if ("to" in plan) {
        if (!this.#closed) await this.#move(record, plan.to);
        return;
      }
      if (!nextCheckMs.has(tracked))
        ports.logger.log(
          "warn",
          "A run is stranded on a graph version that no worker serves; start such a worker, or use agentmatic runs move",
          names,
        );
      nextCheckMs.set(tracked, ports.clock.monotonicMs() + recheckMs);
    } catch (thrown) {
      nextCheckMs.set(tracked, ports.clock.monotonicMs() + graceMs);
      ports.logger.log("warn", "Failed to move a run to another graph version; will retry", {
        ...names,
        code: AgentmaticError.from(thrown).code,
      });
    }
  }

  /** Returns false if the run was claimed, handed off or ended after `planned` was read. */
  async #move(planned: RunRecord, to: string): Promise<boolean> {
    const { saver, coordinatorId, ports, requeue } = this.#options;
    const record = await updateRunRecord(saver, planned.spec.runId, (now) => {
      const isUnchanged = now.state.status === "queued" && now.state.attempt === planned.state.attempt;
      return isUnchanged ? moveToVersion(now, coordinatorId, to, ports.clock.wallMs()) : undefined;
    });
    requeue(record);
    if (currentGraph(record).version !== to) return false;
    ports.logger.log("info", "Moved a run to another graph version", {
      ...logNames(record.spec),
      from: currentGraph(planned).version,
      to,
    });
    return true;
  }
}
