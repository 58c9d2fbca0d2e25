/**
 * Pauses a function that nothing but the losers of its races keeps running. They linger: each goes on in this process, outside the run's
 * attempt, and a replay takes over its outcome instead of starting it again. See `LingeringTasks`.
 */
import { type Call, hasLostInFunction } from "../call.ts";
import { isPause } from "../ending/dropped-calls.ts";
import { markLingered } from "../identity/lingered-calls.ts";
import type { KernelState } from "../kernel-state.ts";

/** A lingering task loses its log, stream and usage, so one that is merely slow gets this long to end within the attempt. */
const graceMs = 10_000;
/** The grace if the function's waits can end in memory, so that a pause only frees the run's slot. */
const idleGraceMs = 300_000;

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
      // A task may be waiting for its retry or its rate limit. One with calls of its own needs this attempt to store them.
      const areReady = [...this.#kernel.open.running].every(
        ({ lingering }) => lingering && !lingering.attempt.callCount,
      );
      if (areReady && this.#findDelayMs() === delayMs) this.#leaveLosers();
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
    if (needsPause && losers.every(({ lingering }) => lingering?.isElsewhere)) return 0;
    // A closing worker waits for its attempts, but not for lingering tasks.
    if (attempt.options.scope.drainLeftMs?.() !== undefined) return undefined;
    return needsPause ? graceMs : idleGraceMs;
  }

  #leaveLosers(): void {
    const kernel = this.#kernel;
    const { log, open, attempt } = kernel;
    if (!this.#ending.isClosed) this.#ending.pause();
    for (const call of [...open.running]) {
      open.running.delete(call);
      const leaving = call.lingering!.leave();
      leaving.catch((thrown: unknown) => attempt.options.scope.cancellation.root.stop(thrown));
      kernel.storeBeforeEnd(leaving);
      kernel.storeBeforeEnd(markLingered(log, call.slot));
    }
    kernel.scheduleTurn();
  }
}

/** A `catch` callback keeps a task from lingering, because the callback would get the pause although the task may succeed. */
function isUnneededLoser(call: Call): boolean {
  return call.promise.hasLostRace || (hasLostInFunction(call) && !call.races!.some(({ race }) => race.isLoserAwaited));
}
