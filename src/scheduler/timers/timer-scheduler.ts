/** Fires stored timers. Any number of processes may run it, because firing a timer twice starts the same wake run. */

import type { Ports, Timers } from "../../ports.ts";
import { type BackgroundJob, jobIntervalsMs, virtualPollIntervalMs } from "../../run/background-job.ts";
import type { ParentRef, RunRecord } from "../../run/run-record.ts";
import { DueTimePoller, type DueTimePollerOptions, type FireOutcome } from "../../run/store/due-time-poller.ts";
import { decodeTimer, dueTimeOf, type ThreadTimer, type Timer, timerPrefix } from "../../run/store/timer-documents.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { setSignalTimer } from "../../storage/waits/messages/send-signal.ts";
import type { SeenThread } from "../../storage/waits/read-wait-status.ts";

export interface TimerSchedulerOptions extends Pick<DueTimePollerOptions, "createQueue"> {
  readonly saver: Saver;
  readonly ports: Ports;
  /** Resolves with false, or throws `ResidencyViolation`, if this process is outside the thread's regions, or leaves its run to others. */
  readonly isInRegion: (threadId: string, runId?: string) => Promise<boolean>;
  /** How long after their due time a run's timers are left to other processes. Default: 0. */
  readonly timerDelayMs?: ((run: RunRecord) => Promise<number>) | undefined;
  /** Wakes the run if it is due. Resolves with false to keep the timer and be called again later. */
  readonly fire: (timer: Timer, run?: RunRecord, seen?: SeenThread) => Promise<boolean>;
  /** Like `fire`, for the timer of a run's children. */
  readonly checkChildren?: ((parent: ParentRef) => Promise<boolean>) | undefined;
  /** Called once a fired timer has been deleted, or may have been. */
  readonly onDeleted?: (timer: Timer | ThreadTimer) => void;
}

export class TimerScheduler implements BackgroundJob {
  readonly #options: TimerSchedulerOptions;
  readonly #poller: DueTimePoller;
  #closed = false;

  constructor(options: TimerSchedulerOptions) {
    const { saver, ports, onDeleted } = options;
    const timers: Timers = { after: (delayMs, run) => ports.timers.after(delayMs, run, { keepAlive: false }) };
    this.#options = options;
    this.#poller = new DueTimePoller({
      documents: saver,
      keyPrefix: timerPrefix,
      ports: { ...ports, timers },
      intervalMs: ports.timers.virtual ? virtualPollIntervalMs : jobIntervalsMs.timers,
      subject: "timers",
      createQueue: options.createQueue,
      fire: (document) => this.#fireIfEligible(decodeTimer(document), dueTimeOf(document.key)),
      onDeleted: onDeleted && ((document) => onDeleted(decodeTimer(document))),
    });
  }

  start(): void {
    this.#poller.start();
  }

  /** Call this after a timer was stored. */
  pollNow(): void {
    this.#poller.pollNow();
  }

  /** Fires a timer that is not stored. Resolves with false if it must be stored, for a later time or another process. */
  async fireNow(timer: Timer, seen: SeenThread): Promise<boolean> {
    return !this.#closed && (await this.#fireIfEligible(timer, this.#options.ports.clock.wallMs(), seen)) === "done";
  }

  close(): Promise<void> {
    this.#closed = true;
    return this.#poller.close();
  }

  async #fireIfEligible(timer: Timer | ThreadTimer, dueMs: number, seen?: SeenThread): Promise<FireOutcome> {
    const { saver, ports, isInRegion, timerDelayMs } = this.#options;
    if (!(await isInRegion(timer.threadId, timer.runId))) return "retry";
    const run = timerDelayMs && timer.runId !== undefined ? await saver.getRun(timer.runId) : undefined;
    if (run) {
      const atMs = dueMs + (await timerDelayMs!(run));
      if (atMs > ports.clock.wallMs()) return { atMs };
    }
    return (await this.#fire(timer, run, seen)) ? "done" : "retry";
  }

  async #fire(timer: Timer | ThreadTimer, run: RunRecord | undefined, seen?: SeenThread): Promise<boolean> {
    const { saver, ports, fire, checkChildren } = this.#options;
    if (timer.runId !== undefined) return await fire(timer, run, seen);
    if (timer.childrenOf !== undefined)
      return (await checkChildren?.({ threadId: timer.threadId, runId: timer.childrenOf })) ?? false;
    if (await setSignalTimer(saver, timer.threadId, ports)) this.pollNow();
    return true;
  }
}
