/** Runs the passes for one parent, one at a time: it cascades the parent's end, reconciles its children and wakes it. */

import { AgentmaticError } from "../../errors.ts";
import { canRetry } from "../../run/classify-run-end.ts";
import { isHaltingError } from "../../run/errors/halting-refusals.ts";
import { isReplacedRun } from "../../run/run-places.ts";
import { isEnding, type ParentRef, type RunRecord } from "../../run/run-record.ts";
import type { SpecSummary } from "../../run/run-summary.ts";
import { deleteIfUnchanged } from "../../run/store/document-scans-and-updates.ts";
import { activeRun } from "../../run/store/run-store-interface.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import { isDone } from "../../storage/checkpoint/commit-types.ts";
import type { StoredCheckpoint } from "../../storage/checkpoint/saver.ts";
import type { ChildHost } from "../../storage/waits/children/child-host.ts";
import { ChildLog, minCheckIntervalMs } from "../../storage/waits/children/child-log.ts";
import type { StartEntry } from "../../storage/waits/children/child-log-entries.ts";
import { currentTry } from "../../storage/waits/children/child-log-state.ts";
import { readChildWaitDueMs } from "../../storage/waits/children/child-wait-due.ts";
import { wasReplacedAtPause } from "../../storage/waits/end-replaced-run.ts";
import { pendingWaits, readWaitingHead } from "../../storage/waits/pending-waits.ts";
import { readCurrentRun } from "../../storage/waits/thread-runs/read-current-run.ts";
import { announceThreadChange } from "../../storage/waits/thread-watchers.ts";
import { childCheckIntervalMs, maxCheckIntervalMs } from "./child-check-interval.ts";
import { ChildReconciler, type EndedRun } from "./child-reconciler.ts";
import type { InFlightChildren } from "./in-flight-children.ts";

export interface SupervisionListener {
  /** Reports after each pass whether children are waiting for room in the queue. */
  onPass(isBlocked: boolean): void;
  /** Reports that this process need not keep the parent in memory. */
  onReleased(): void;
}

/** What may have changed: only the log or the queue, also the parent's run, or anything. */
export type Change = "log" | "parent" | "all";

const retryMs = 250;
/** Reading a parent's waits takes longer the more children it awaits, so it is done less often. */
const waitReadIntervalPerChildMs = 0.2;
const waitReadIntervalPerTaskMs = 1;

export class SupervisedParent {
  readonly #host: ChildHost;
  readonly #parent: ParentRef;
  readonly #inFlight: InFlightChildren;
  readonly #listener: SupervisionListener;
  #opened: { readonly log: ChildLog; readonly reconciler: ChildReconciler } | undefined;
  #changes: Set<Change> = new Set();
  #ended: Map<string, EndedRun> = new Map();
  #isRunning = false;
  #isReleased = false;
  /** Resolves after the next pass, with whether it succeeded. */
  #nextPass: PromiseWithResolvers<boolean> | undefined;
  #cancelTimer: (() => void) | undefined;
  #failures = 0;
  /** Whether the last complete pass left nothing to do but to delete the timers. */
  #isSettled = false;
  #checkAllAtMs: number;
  #readWaitsAtMs = 0;

  constructor(host: ChildHost, parent: ParentRef, inFlight: InFlightChildren, listener: SupervisionListener) {
    this.#host = host;
    this.#parent = parent;
    this.#inFlight = inFlight;
    this.#listener = listener;
    this.#checkAllAtMs = host.ports.clock.wallMs() + minCheckIntervalMs;
  }

  onChildEnded(spec: SpecSummary, end: RunEnd | undefined): void {
    this.#ended.set(spec.threadId, { spec, end });
    void this.sync("log");
  }

  /** Runs a pass, and never rejects. For `all`, true means that the timer which fired can be deleted. */
  sync(change: Change): Promise<boolean> {
    this.#changes.add(change);
    this.#nextPass ??= Promise.withResolvers();
    const { promise } = this.#nextPass;
    if (!this.#isRunning) void this.#runPasses();
    return promise;
  }

  release(): void {
    this.#isReleased = true;
    this.#cancelTimer?.();
    this.#forgetChildrenIfSettled();
    this.#listener.onReleased();
  }

  async #runPasses(): Promise<void> {
    this.#isRunning = true;
    this.#cancelTimer?.();
    let delayMs: number | undefined;
    for (let pass = this.#nextPass; pass; pass = this.#nextPass) {
      const changes = this.#changes;
      this.#changes = new Set();
      this.#nextPass = undefined;
      try {
        const mayRun = !this.#isReleased && (await this.#host.isInRegion(this.#parent.threadId));
        delayMs = mayRun ? await this.#pass(changes) : undefined;
        // The timer stays due for a process in the child's regions. This one could otherwise always be the first to fire the next.
        pass.resolve(mayRun && !this.#opened?.reconciler.hasLeftChildren);
      } catch (thrown) {
        for (const change of changes) this.#changes.add(change);
        // An application often closes its store as soon as the parent has ended.
        delayMs =
          this.#isSettled && this.#opened?.log.state.isSettled && !changes.has("log")
            ? undefined
            : this.#backOff(thrown);
        pass.resolve(false);
      }
    }
    this.#isRunning = false;
    if (delayMs === undefined || this.#isReleased) this.release();
    else this.#schedule(delayMs);
  }

  /** Returns when the next pass is needed without an event, or undefined if the work is over. */
  async #pass(changes: ReadonlySet<Change>): Promise<number | undefined> {
    const { saver, ports } = this.#host;
    const checksAll = changes.has("all");
    const checksParent = checksAll || changes.has("parent") || !this.#opened;
    const { log, reconciler } = await this.#open();
    if (!log.exists && !checksAll) return undefined;
    // A run sets a timer before it appends or waits. This pass therefore notes the timers before it reads the run and
    // the log, so that it never deletes the timer of a change that it has not seen.
    const timers = [...log.timers];
    const active = checksParent && (await activeRun(saver, this.#parent.threadId));
    await log.refresh();
    const startAgain = () => this.#pass(new Set([...changes, "parent"]));
    if (log.isObsolete) return await startAgain();
    if (checksAll) reconciler.forgetChecks();
    if (checksAll && active) await this.#host.recover?.(active);
    if (checksParent && !log.state.isSettled) await this.#cascade(log);
    if (checksParent && log.state.counts.failed > 0) await this.#cancelHaltedChildren(log);

    const ended = this.#ended;
    this.#ended = new Map();
    const errors = await reconciler.reconcile(ended);
    this.#listener.onPass(reconciler.isBlocked);
    if (errors.length === 0 && reconciler.mayHaveMore) void this.sync("log");
    const wakeDelayMs = await this.#wakeIfDue(checksParent || log.state.isSettled);
    if (log.isObsolete) return await startAgain();

    const isOver = checksParent && !(active && !active.state.pause) && log.state.isSettled && wakeDelayMs === undefined;
    if (checksAll && !isOver && !reconciler.hasLeftChildren) {
      const intervalMs = childCheckIntervalMs(log.state, ports);
      await log.setTimer(intervalMs);
      this.#checkAllAtMs = ports.clock.wallMs() + intervalMs;
    }
    if (checksAll || isOver) await this.#deleteTimers(log, timers);
    // The next timer is stored, so the one that fired is done even if some steps have to be repeated.
    if (errors.length > 0) return this.#backOff(errors[0]);
    this.#failures = 0;
    this.#isSettled = log.state.isSettled;
    if (isOver) return undefined;
    return Math.min(wakeDelayMs ?? Number.POSITIVE_INFINITY, reconciler.isBlocked ? retryMs : Number.POSITIVE_INFINITY);
  }

  async #open(): Promise<{ readonly log: ChildLog; readonly reconciler: ChildReconciler }> {
    const opened = this.#opened;
    if (opened && !opened.log.state.isClosed) return opened;
    this.#forgetChildrenIfSettled();
    const log = await ChildLog.open(this.#host.saver, this.#parent, this.#host.ports);
    if (opened?.log.isObsolete) await opened.reconciler.recordLostSubmissions(log);
    this.#opened = { log, reconciler: new ChildReconciler(this.#host, log, this.#inFlight) };
    return this.#opened;
  }

  #forgetChildrenIfSettled(): void {
    const log = this.#opened?.log;
    if (log?.state.isSettled) for (const child of log.state.children) this.#inFlight.delete(log.idOf(child));
  }

  async #cascade(log: ChildLog): Promise<void> {
    const { saver } = this.#host;
    const candidates = [...log.state.groups.values()]
      .flatMap((group) => [...group])
      .filter(
        ({ start, cancelled, pendingRetry }) => (!start.detached || start.handleTaskId) && (!cancelled || pendingRetry),
      )
      .map((child) => ({ ...child }));
    const run = candidates.length > 0 && (await saver.getRun(this.#parent.runId));
    if (!run || keepsChildren(run)) return;
    const { status, outcome, cancelRequested } = run.state;
    // The parent's cleanup would cancel the children first, but it needs a slot, and they may have them all.
    const awaitsCleanup = status === "queued" && cancelRequested;
    const hasStopped = canRetry(status) && !(isHaltingError(outcome?.error) && (await this.#isCurrentWork()));
    if (!hasStopped && !awaitsCleanup) return;
    const stoppedAt =
      hasStopped && candidates.some(({ start }) => start.detached)
        ? await saver.get(this.#parent.threadId, "", outcome?.checkpointId || undefined)
        : undefined;
    const attached = candidates.filter(({ start }) => !start.detached || isHandleLost(start, stoppedAt));
    if (attached.length > 0)
      await log.append(attached.map((child) => ({ type: "cancel", ...currentTry(child), cause: "cascade" })));
  }

  /** A halted parent keeps its children until it is cancelled, or new input replaces it. */
  async #isCurrentWork(): Promise<boolean> {
    const current = await readCurrentRun(this.#host.saver, this.#parent.threadId);
    return !current || current.spec.runId === this.#parent.runId;
  }

  /** A halted child has ended without its cleanup, which is due once its parent is cancelled or replaced. */
  async #cancelHaltedChildren(log: ChildLog): Promise<void> {
    const { saver } = this.#host;
    const halted = log.state.children.filter(({ start, end }) => !start.detached && end?.haltedAtMs !== undefined);
    const parent = halted.length > 0 && (await saver.getRun(this.#parent.runId));
    if (!parent || keepsChildren(parent)) return;
    const { status } = parent.state;
    if (status !== "cancelled" && (status !== "failed" || (await this.#isCurrentWork()))) return;
    for (const child of halted) {
      const run = await saver.getRun(log.idOf(child));
      if (run) await this.#host.cancel(run);
    }
  }

  /**
   * Brings the due time of a paused run forward to what its children have done. Returns when to look again, or undefined if the thread
   * is not waiting for these children.
   *
   * No wake-up is lost if the run is pausing meanwhile. This pass writes the log and then reads the run, and the attempt commits its
   * pause and then reads the log, so one of them sees the other. If that attempt dies in between, the log's timer repeats this.
   */
  async #wakeIfDue(isUrgent: boolean): Promise<number | undefined> {
    const { saver, ports } = this.#host;
    const { threadId, runId } = this.#parent;
    const earlyMs = this.#readWaitsAtMs - ports.clock.monotonicMs();
    if (earlyMs > 0 && !isUrgent) return earlyMs;
    const waits = pendingWaits(await readWaitingHead(saver, threadId)).filter(
      ({ owner, wait }) => owner && wait.children?.some(({ parentRunId }) => parentRunId === runId),
    );
    const count = waits.flatMap(({ wait }) => wait.children!).reduce((sum, { indexes }) => sum + indexes.length, 0);
    this.#readWaitsAtMs =
      ports.clock.monotonicMs() + count * waitReadIntervalPerChildMs + waits.length * waitReadIntervalPerTaskMs;
    if (waits.length === 0) return undefined;
    // The waits of a migrated run may name an ID that no longer has a record.
    const run = (await saver.getRun(waits[0]!.owner!, { omitInput: true })) ?? (await readCurrentRun(saver, threadId));
    if (run?.spec.threadId !== threadId || isEnding(run.state.status)) return undefined;
    const { pause, revision } = run.state;
    const dueMs = pause ? Math.ceil(await readChildWaitDueMs(saver, threadId, waits, ports)) : Number.POSITIVE_INFINITY;
    if (!pause || dueMs >= (pause.dueMs ?? Number.POSITIVE_INFINITY)) return Number.POSITIVE_INFINITY;
    const state = { ...run.state, revision: revision + 1, pause: { ...pause, dueMs } };
    if (!(await saver.waits.replaceRun(run, { state }))) return retryMs;
    announceThreadChange(saver, threadId);
    return Number.POSITIVE_INFINITY;
  }

  /** Timers that are polled delete themselves. */
  async #deleteTimers(log: ChildLog, timers: readonly (readonly [string, string])[]): Promise<void> {
    for (const [key, version] of timers) {
      if (log.timers.get(key) !== version) continue;
      log.timers.delete(key);
      if (!this.#host.firesTimers) await deleteIfUnchanged(this.#host.saver, { key, version });
    }
  }

  #schedule(delayMs: number): void {
    const { ports, firesTimers } = this.#host;
    const isIdle = delayMs > maxCheckIntervalMs;
    const untilCheckMs = firesTimers
      ? maxCheckIntervalMs
      : Math.max(retryMs, this.#checkAllAtMs - ports.clock.wallMs());
    const fire = () => {
      if (firesTimers && isIdle) this.release();
      else void this.sync(!firesTimers && ports.clock.wallMs() >= this.#checkAllAtMs ? "all" : "log");
    };
    const waitMs = this.#failures > 0 ? delayMs : Math.min(delayMs, untilCheckMs);
    this.#cancelTimer = ports.timers.after(Math.max(1, Math.ceil(waitMs)), fire, { keepAlive: false });
  }

  /** The first failures are not logged, because most are over by the next pass. */
  #backOff(thrown: unknown): number {
    const { code } = AgentmaticError.from(thrown);
    if (++this.#failures > 2 && !this.#isReleased)
      this.#host.ports.logger.log("warn", "Failed to advance child runs; will retry", {
        runId: this.#parent.runId,
        code,
      });
    return Math.min(retryMs * 2 ** (this.#failures - 1), this.#failures > 10 ? maxCheckIntervalMs : minCheckIntervalMs);
  }
}

/** Whether the thread's next turn has replaced the parent's question. It may still wait for the parent's children. */
function keepsChildren(parent: RunRecord): boolean {
  return wasReplacedAtPause(parent) && !isReplacedRun(parent);
}

/** Whether the parent stopped before it stored the child's only handle, so that nothing could collect the result. */
function isHandleLost({ handleTaskId }: StartEntry, stoppedAt: StoredCheckpoint | undefined): boolean {
  if (!stoppedAt || !handleTaskId?.startsWith(`${stoppedAt.checkpoint.checkpointId}|`)) return false;
  return !stoppedAt.writes.some((write) => write.taskId === handleTaskId && isDone(write));
}
