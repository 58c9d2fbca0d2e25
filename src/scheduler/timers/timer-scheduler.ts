/** Fires stored timers. Any number of processes may run it, because firing a timer twice is harmless. */

import { backgroundPorts, type Ports } from "../../ports.ts";
import { type BackgroundJob, jobIntervalsMs, virtualPollIntervalMs } from "../../run/background-job.ts";
import type { ParentRef, RunRecord } from "../../run/run-record.ts";
import { DueTimePoller } from "../../run/store/sweeps/due-time-poller.ts";
import {
  type ChildTimer,
  decodeTimer,
  type Timer,
  type TimerTask,
  timerPrefix,
} from "../../run/store/timer-documents.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";

/** Each function resolves with false to keep the timer and be called again later. */
export interface TimerSchedulerOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  /** False if this process is outside the thread's regions, or leaves its runs to others. */
  readonly includes: (timer: Timer | ChildTimer) => Promise<boolean>;
  readonly finishTask: (run: RunRecord, task: TimerTask) => Promise<boolean>;
  readonly checkChildren: (parent: ParentRef) => Promise<boolean>;
}

export class TimerScheduler implements BackgroundJob {
  readonly #options: TimerSchedulerOptions;
  readonly #poller: DueTimePoller;

  constructor(options: TimerSchedulerOptions) {
    const { saver, ports } = options;
    this.#options = options;
    this.#poller = new DueTimePoller({
      documents: saver,
      keyPrefix: timerPrefix,
      ports: backgroundPorts(ports),
      intervalMs: ports.timers.virtual ? virtualPollIntervalMs : jobIntervalsMs.timers,
      subject: "timers",
      fire: async (document) => ((await this.#fire(decodeTimer(document))) ? "done" : "retry"),
    });
  }

  start(): void {
    this.#poller.start();
  }

  /** Call this after a timer was stored. */
  pollNow(): void {
    this.#poller.pollNow();
  }

  close(): Promise<void> {
    return this.#poller.close();
  }

  async #fire(timer: Timer | ChildTimer): Promise<boolean> {
    const { saver, includes, finishTask, checkChildren } = this.#options;
    const { threadId } = timer;
    if (!(await includes(timer))) return false;
    if (timer.runId === undefined) return await checkChildren({ threadId, runId: timer.childrenOf });
    const run = await saver.getRun(timer.runId);
    // The thread is a copy, or it was deleted and the run's ID has been reused.
    return run?.spec.threadId !== threadId || !timer.task || (await finishTask(run, timer.task));
  }
}
