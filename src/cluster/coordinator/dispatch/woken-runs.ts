/**
 * Wakes the paused runs that are due, and starts the attempts that a wake-up has queued (P37).
 *
 * Normally the store's `wake` moves a run from paused to queued, this class tracks it, and the placer sends it to a worker, which claims
 * it. If the only worker is in this process, `wakePage` reserves some of its slots first, and the same write also claims the runs for it.
 */

import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { claimableName } from "../../../run/lifecycle/pause-transitions.ts";
import { BackgroundReader } from "../../../run/residency/background-reader.ts";
import type { ResidencyEnforcer } from "../../../run/residency/residency-enforcer.ts";
import { currentGraph, logNames, type RunRecord } from "../../../run/run-record.ts";
import type { WaitStore, WakeRequest } from "../../../run/store/wait-store-interface.ts";
import { baseVersion } from "../../../run/versions/graph-version.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { isChildAdmission } from "../../../storage/waits/children/late-admissions.ts";
import { announceThreadChange } from "../../../storage/waits/thread-watchers.ts";
import type { ClusterLimits } from "../queue/cluster-scope/cluster-limits.ts";
import type { QueueOptions } from "../queue/limits.ts";
import type { RunScope } from "../recovery/run-scope.ts";
import type { TrackedRun } from "../tracking/tracked-run.ts";
import type { Fleet } from "../workers/fleet.ts";
import type { WorkerLink } from "../workers/worker-link.ts";
import type { ConsensusClient } from "./consensus-client.ts";
import type { RunReconciler } from "./run-reconciler.ts";

export interface WokenRunsOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly coordinatorId: string;
  readonly fleet: Fleet;
  readonly scope: RunScope;
  readonly enforcer: ResidencyEnforcer;
  readonly queue: QueueOptions;
  readonly consensus?: ConsensusClient | undefined;
  readonly clusterLimits?: ClusterLimits | undefined;
  readonly reconciler: RunReconciler;
  readonly find: (runId: string) => TrackedRun | undefined;
  readonly track: (record: RunRecord) => TrackedRun;
  readonly isClosed: () => boolean;
}

interface LocalWorker {
  readonly link: WorkerLink;
  readonly claimer: NonNullable<WakeRequest["claimer"]>;
  readonly sinceMs: number;
  readonly freeSlots: number;
}

/** A burst of this size fills the store's batches of claims and commits. */
const pageSize = 128;

export class WokenRuns {
  /** Called once a woken run is tracked, and before it is placed. */
  readonly listeners: Set<(record: RunRecord) => void> = new Set();
  readonly #options: WokenRunsOptions;
  readonly #reader: BackgroundReader;

  constructor(options: WokenRunsOptions) {
    this.#options = options;
    this.#reader = new BackgroundReader(options.saver, options.enforcer);
  }

  /** Returns when a store's first run is due, which may be too early, and wakes none. */
  async readNextDueMs(waits: WaitStore): Promise<number> {
    const { coordinatorId: coordinator, scope } = this.#options;
    return (await waits.wake({ nowMs: -1, limit: 1, coordinator, scope: scope.preview ?? "" })).nextDueMs;
  }

  /**
   * Wakes one page of a store's due runs, and returns when the next is due, or undefined if more are due now. It never waits for
   * a run, because it may hold some of the worker's slots.
   */
  async wakePage(waits: WaitStore): Promise<number | undefined> {
    const { ports, coordinatorId: coordinator, scope, reconciler } = this.#options;
    const { placer } = reconciler;
    const local = this.#findLocalWorker();
    // The other half of the slots stays available to new runs while the store is asked.
    const limit = local ? Math.min(pageSize, Math.ceil(local.freeSlots / 2)) : pageSize;
    const releaseSlots = local?.link.reserve(limit);
    const pending = Promise.withResolvers<void>();
    if (local) placer.pendingWake = pending.promise;
    try {
      const request = { nowMs: ports.clock.wallMs(), limit, coordinator, scope: scope.preview ?? "" };
      const { runs, nextDueMs } = await waits.wake({ ...request, claimer: local?.claimer });
      for (const { record, claim } of runs) {
        if (!claim) void this.begin(record);
        else {
          const claimed = { claim: { ...claim, record }, sinceMs: local!.sinceMs };
          this.#beginClaimed(record, (tracked) => placer.placeClaimed(tracked, local!.link, claimed));
        }
        announceThreadChange(this.#options.saver, record.spec.threadId);
      }
      return runs.length < limit ? nextDueMs : undefined;
    } finally {
      if (local) placer.pendingWake = undefined;
      pending.resolve();
      releaseSlots?.();
      placer.placeQueued();
    }
  }

  /**
   * Places a run that has been woken for this coordinator, or leaves it to a process that may execute it. Unless a residency rule
   * has to be read, the run is tracked at once, and a subscriber of the same tick gets its first events. Never rejects.
   */
  async begin(record: RunRecord): Promise<void> {
    const { scope, enforcer, reconciler, ports } = this.#options;
    const { runId, threadId, residency } = record.spec;
    try {
      const { name: graph, version } = currentGraph(record);
      const isExcluded =
        scope.app?.isReserved(record.spec) ||
        (enforcer.canBeExcluded(threadId) &&
          !(await this.#reader.mayRead(runId, { residency, threadId, graph, version })));
      if (isExcluded || this.#options.isClosed()) return await reconciler.release(record);
      this.#trackNextAttempt(record, (tracked) => queueMicrotask(() => this.#place(tracked, record)));
    } catch (thrown) {
      const fields = { ...logNames(record.spec), code: AgentmaticError.from(thrown).code };
      ports.logger.log("warn", "Failed to start a woken run; recovery will retry", fields);
    }
  }

  #beginClaimed(record: RunRecord, place: (tracked: TrackedRun) => void): void {
    const { scope, reconciler } = this.#options;
    // Another app with a graph of the same name and version may have just begun to use the store.
    if (scope.app?.isReserved(record.spec) || this.#options.isClosed()) void reconciler.release(record, true);
    // The coordinator expects a run that it has yet to dispatch to be queued, so it tracks the record as it was before the claim.
    else this.#trackNextAttempt({ ...record, state: { ...record.state, status: "queued" } }, place);
  }

  /**
   * The store can wake a run before the end frame of its pause arrives. The earlier attempt's callers must get that frame, and its
   * worker has the run's slot until then, so the next attempt waits for it. If the frame is lost, the reconciler calls `place`.
   */
  #trackNextAttempt(record: RunRecord, place: (tracked: TrackedRun) => void): void {
    const { find, track, reconciler, isClosed } = this.#options;
    const { attempt } = record.state;
    const earlier = find(record.spec.runId);
    const begin = (tracked: TrackedRun) => {
      this.#notify(record);
      place(tracked);
    };
    if (!earlier) begin(track(record));
    // A caller has joined the run since its wake-up, and the reconciler is placing it.
    else if (earlier.record.state.attempt >= attempt) this.#notify(record);
    else {
      const { promise: started, resolve } = Promise.withResolvers<void>();
      const start = (tracked: TrackedRun | undefined) => {
        earlier.wakeUp = undefined;
        resolve();
        if (tracked) begin(tracked);
      };
      const onEnd = () => {
        if (earlier.wakeUp?.start !== start) return;
        start(undefined);
        if (isClosed()) void reconciler.release(record, true);
        else this.#trackNextAttempt(record, place);
      };
      earlier.wakeUp?.start(undefined);
      earlier.wakeUp = { record, start, started };
      earlier.end.then(onEnd, onEnd);
      if (earlier.phase === "waiting" || earlier.phase === "queued") void reconciler.reconcile(earlier, "recovered");
    }
  }

  #place(tracked: TrackedRun, record: RunRecord): void {
    const { fleet, reconciler } = this.#options;
    if (tracked.phase !== "checking") return;
    const needsCheck = record.state.cancelRequested || isChildAdmission(record) || tracked.mustPassGate;
    if (!needsCheck && fleet.hasAvailableWorker(currentGraph(record))) reconciler.placer.enqueue(tracked);
    else void reconciler.reconcile(tracked, "recovered", undefined, record);
  }

  #notify(record: RunRecord): void {
    for (const listener of this.listeners) listener(record);
  }

  /** Returns this process's own worker, unless a queue, a limit or the peers must decide between a wake-up and its claim (P1). */
  #findLocalWorker(): LocalWorker | undefined {
    const { fleet, reconciler, consensus, clusterLimits, queue, scope } = this.#options;
    const { placer } = reconciler;
    if (consensus || clusterLimits || placer.hasBacklog || placer.pendingWake || scope.app?.sharesStore()) return;
    if ([queue.perKey, ...Object.values(queue.keys ?? {})].some((key) => key?.concurrency ?? key?.rate)) return;
    const [worker, ...others] = fleet.views();
    if (!worker || others.length > 0 || worker.draining || worker.permits === 0) return;
    const link = fleet.healthyLink(worker.info.workerId);
    const offers = worker.info.graphs.flatMap((graph) => {
      const offer = link?.offerClaim(graph.name);
      return offer ? [{ graph, offer }] : [];
    });
    if (!link || offers.length === 0) return;
    const { sinceMs, ...claimer } = offers[0]!.offer;
    const names = offers.flatMap(({ graph: { name, version } }) =>
      [version, baseVersion(version)].map((each) => claimableName({ name, version: each })),
    );
    return { link, claimer: { ...claimer, names: [...new Set(names)] }, sinceMs, freeSlots: worker.permits };
  }
}
