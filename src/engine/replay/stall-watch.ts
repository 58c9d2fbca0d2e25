/**
 * Reports a replay that cannot get back to its wait:
 *
 * 1. The workflow takes a lock in memory, and waits. The run pauses, and the function is dropped with the lock.
 * 2. The run wakes in the same process, and its replay waits for that lock for ever.
 *
 * A replay behind a busy limiter looks the same and is correct, so the run halts only if nothing moves that could free it.
 */
import { warnInRunLog } from "../scope/write-log-line.ts";
import type { FunctionEnding } from "./ending/function-ending.ts";
import { manualSection, refusal } from "./identity/problems.ts";
import type { KernelState } from "./kernel-state.ts";
import type { WorkflowActivity } from "./workflow-activity.ts";

const warnAfterMs = 10_000;
const haltAfterMs = 300_000;
const advice =
  "It probably waits for a lock or a limiter's slot that was held across a wait, where finally does not run. Release it before the wait, or use the workflow's concurrency option. Then restart the process";

export class StallWatch {
  readonly #kernel: KernelState;
  readonly #ending: FunctionEnding;
  readonly #activity: WorkflowActivity;
  /** When the function last made a call or got an outcome, on the monotonic clock. */
  #activeMs: number;
  /** When a run of the workflow was last seen to have progressed. */
  #progressMs = 0;
  #progressCount = 0;
  #hasWarned = false;
  #cancelTimer: () => void;

  constructor(kernel: KernelState, ending: FunctionEnding, activity: WorkflowActivity) {
    this.#kernel = kernel;
    this.#ending = ending;
    this.#activity = activity;
    this.#activeMs = this.#nowMs;
    this.#cancelTimer = this.#checkAfter(warnAfterMs);
  }

  /** Call this when the function makes a call or gets an outcome. */
  onActivity(): void {
    this.#activeMs = this.#nowMs;
  }

  stop(): void {
    this.#cancelTimer();
  }

  #checkAfter(delayMs: number): () => void {
    return this.#kernel.attempt.options.scope.ports.timers.after(delayMs, () => this.#check(), { keepAlive: false });
  }

  #check(): void {
    const { attempt, open, position } = this.#kernel;
    const [activity, nowMs] = [this.#activity, this.#nowMs];
    if (this.#ending.isStopped || !position.isInPast) return;
    if (!open.isIdle || open.waitingForChild.size > 0 || !this.#kernel.isNextCallFromTick) this.#activeMs = nowMs;
    if (activity.hasTaskAhead(this.#activeMs) || activity.progressCount !== this.#progressCount)
      this.#progressMs = nowMs;
    this.#progressCount = activity.progressCount;
    const stalledMs = nowMs - this.#activeMs;
    if (stalledMs >= warnAfterMs && !this.#hasWarned) {
      this.#hasWarned = true;
      const text = `This replay has made no call for ${warnAfterMs / 1_000} seconds, at a point where the run did not wait before. ${advice}. Behind a limiter that is only busy, the run will continue.`;
      warnInRunLog(attempt, `${text} See ${manualSection("replay-stalled")}`);
    }
    if (Math.min(stalledMs, nowMs - this.#progressMs) < haltAfterMs) {
      this.#cancelTimer = this.#checkAfter(stalledMs < warnAfterMs ? warnAfterMs - stalledMs : warnAfterMs);
      return;
    }
    const text = `The replay has made no call for ${haltAfterMs / 60_000} minutes, and no run of the workflow has progressed in this process. ${advice}, and retry the run.`;
    this.#ending.close({ thrown: refusal("replay-stalled", text) });
  }

  get #nowMs(): number {
    return this.#kernel.attempt.options.scope.ports.clock.monotonicMs();
  }
}
