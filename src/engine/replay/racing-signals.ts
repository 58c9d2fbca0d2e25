/**
 * Lets a signal win a race against a running task. The signal may have arrived while the task ran, without this attempt having seen it. The
 * kernel therefore reads the mailbox before it delivers the task's outcome. If the signal is there, the function pauses instead, and the
 * wait is placed just before the task in the order of outcomes. The wake-up then delivers the signal first.
 */

import { type Call, isNeeded } from "./call.ts";
import type { FunctionEnding } from "./ending/function-ending.ts";
import { attributeInterrupt } from "./identity/paused-calls.ts";
import type { KernelState } from "./kernel-state.ts";
import { isFromEarlierRelease } from "./old-steps/earlier-rules.ts";

export class RacingSignals {
  readonly #kernel: KernelState;
  readonly #ending: FunctionEnding;
  /** The latest call before whose outcome the signals were read. */
  #checked: Call | undefined;
  #isReading = false;

  constructor(kernel: KernelState, ending: FunctionEnding) {
    this.#kernel = kernel;
    this.#ending = ending;
  }

  /** Whether the outcome must wait for the thread's signals to be read. */
  defers(call: Call): boolean {
    const { attempt, open, dryCalls } = this.#kernel;
    if (this.#isReading) return true;
    if (open.paused.size === 0 || call === this.#checked || call.isReplayed || call.request.kind === "wait")
      return false;
    // `Promise.race` and `Promise.all` look the same here. For `Promise.all`, the pause only delivers the signal sooner.
    const rivals = [...open.paused].filter(
      ([wait, raised]) =>
        wait.request.kind === "wait" &&
        raised.some((each) => each.wait?.signal) &&
        isNeeded(wait) &&
        wait.promise.resolvers.length > 0,
    );
    if (rivals.length === 0 || dryCalls || isFromEarlierRelease(attempt)) return false;
    this.#checked = call;
    this.#isReading = true;
    void this.#pauseIfSignalled(
      rivals.map(([wait]) => wait),
      call.seq! - 0.5,
    );
    return true;
  }

  async #pauseIfSignalled(rivals: readonly Call[], seq: number): Promise<void> {
    const { attempt, open, scheduleTurn } = this.#kernel;
    try {
      const id = await attempt.options.scope.waits!.findSignalled(rivals.flatMap((wait) => open.paused.get(wait)!));
      const winner = rivals.find((wait) => open.paused.get(wait)?.some((each) => each.id === id));
      if (!winner || this.#ending.isClosed) return;
      winner.fields = { ...winner.fields, order: { ...winner.fields.order, seq } };
      const raised = open.paused.get(winner)!.map((each) => attributeInterrupt(attempt, [winner], each));
      open.paused.set(winner, raised);
      this.#ending.pause();
    } catch (thrown) {
      this.#ending.close({ thrown });
    } finally {
      this.#isReading = false;
      scheduleTurn();
    }
  }
}
