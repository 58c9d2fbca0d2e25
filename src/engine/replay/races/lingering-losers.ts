/**
 * Pauses a function that nothing but the losers of its races keeps running. They linger: each goes on in this process, outside the run's
 * attempt, and a replay takes over its outcome instead of starting it again. See `LingeringTasks`.
 */
import { type Call, isLoser } from "../call.ts";
import { isPause } from "../ending/dropped-calls.ts";
import { markLingered } from "../identity/lingered-calls.ts";
import type { KernelState } from "../kernel-state.ts";

/** A lingering task loses its log, stream and usage, so one that is merely slow gets this long to end within the attempt. */
const graceMs = 10_000;
/** The grace if a pause only frees the run's slot, or if a loser has made calls, and so may have to run again after the pause. */
const longGraceMs = 300_000;

/** The part of `FunctionEnding` that this class needs. */
interface Ending {
  readonly isClosed: boolean;
  readonly isStopped: boolean;
  readonly thrown: unknown;
  pause(): void;
}

export class LingeringLosers {
  readonly #kernel: KernelState;
  readonly #ending: Ending;
  readonly #needsPause: () => boolean;
  #timer: { readonly delayMs: number; readonly cancel: () => void } | undefined;

  constructor(kernel: KernelState, ending: Ending, needsPause: () => boolean) {
    this.#kernel = kernel;
    this.#ending = ending;
    this.#needsPause = needsPause;
  }

  /** Call this in each turn in which the function has nothing to get. */
  update(): void {
    const delayMs = this.#findDelayMs();
    if (delayMs === this.#timer?.delayMs) return;
    this.#timer?.cancel();
    this.#timer = undefined;
    if (delayMs === undefined) return;
    const onDue = () => {
      this.#timer = undefined;
      if (canLeaveTasks(this.#kernel) && this.#findDelayMs() === delayMs) this.#leaveLosers();
      else this.update();
    };
    const { timers } = this.#kernel.attempt.options.scope.ports;
    this.#timer = { delayMs, cancel: timers.after(delayMs, onDue, { keepAlive: false }) };
  }

  /** Returns undefined unless only losers keep the function from pausing. */
  #findDelayMs(): number | undefined {
    const { open, attempt, oldCalls } = this.#kernel;
    const { isClosed, isStopped, thrown } = this.#ending;
    if (isStopped || oldCalls || open.running.size === 0 || open.queue.size > 0 || open.held) return undefined;
    for (const call of open.running) if (!isUnneededLoser(call)) return undefined;
    if (!(isClosed ? isPause(thrown) : open.awaitsPaused(open.paused.keys()))) return undefined;
    const losers = [...open.running];
    const needsPause = isClosed || this.#needsPause();
    // Other code may wait for an async function unseen, and a lingering task's outcome wakes no run.
    if (!needsPause && losers.some(({ promise }) => !promise.hasLostRace)) return undefined;
    const hasCalls = losers.some(({ lingering }) => lingering?.attempt.callCount);
    // A loser's next call has to wait for the next wake-up, which is too high a price for a slot.
    if (!needsPause && hasCalls) return undefined;
    if (needsPause && losers.every(({ lingering }) => lingering?.isElsewhere)) return 0;
    // A closing worker waits for its attempts, but not for lingering tasks.
    if (attempt.options.scope.drainLeftMs?.() !== undefined) return undefined;
    return needsPause && !hasCalls ? graceMs : longGraceMs;
  }

  #leaveLosers(): void {
    const kernel = this.#kernel;
    if (!this.#ending.isClosed) this.#ending.pause();
    kernel.storeBeforeEnd(leaveTasks(kernel));
    kernel.scheduleTurn();
  }
}

/** Whether all running calls of a function can linger. A task cannot while it waits for its retry or its rate limit. */
export function canLeaveTasks({ open }: KernelState): boolean {
  return [...open.running].every(({ lingering }) => lingering?.canLeave());
}

/** Lets those calls linger. Resolves once the run may pause, and never rejects. */
export function leaveTasks({ log, open, attempt }: KernelState): Promise<unknown> {
  const writes = [...open.running].flatMap((call) => {
    open.running.delete(call);
    const leaving = call.lingering!.leave();
    leaving.catch((thrown: unknown) => attempt.options.scope.cancellation.root.stop(thrown));
    return [leaving, markLingered(log, call.slot)];
  });
  return Promise.allSettled(writes);
}

function isUnneededLoser(call: Call): boolean {
  if (call.promise.hasLostRaceExceptForCatch) return true;
  return isLoser(call) && !call.races!.some(({ race }) => race.isLoserAwaited);
}
