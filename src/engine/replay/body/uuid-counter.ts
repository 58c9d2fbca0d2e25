/**
 * Detects a replay whose UUIDs have shifted:
 *
 * 1. A module draws its signing key on first use, which is in a body. The body then draws a public ID.
 * 2. The module keeps the key, so the replay draws only once, and would get the key as its ID.
 * 3. The body's next call has stored how many UUIDs were drawn, so the run halts there instead.
 */
import type { UuidCounts } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { isCurrentTick, joinTick } from "../../scope/ticks.ts";
import { refusal } from "../identity/problems.ts";

export class UuidCounter {
  readonly #attempt: TaskAttempt;
  readonly #byOutcome: Map<string, [inTick: number, total: number]> = new Map();
  /** The outcomes whose counts the next call stores. */
  readonly #unstored: Set<string> = new Set();
  /** The latest draw outside a tick. It is stored only if its turn makes a call, because a logger's callbacks draw at any time. */
  #outsideTick: { readonly outcomeKey: string; readonly turn: number } | undefined;

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
  }

  onDraw(outcomeKey: string): void {
    const [inTick, total] = this.#byOutcome.get(outcomeKey) ?? [0, 0];
    const { isInTick } = this.#attempt;
    this.#byOutcome.set(outcomeKey, [inTick + Number(isInTick), total + 1]);
    if (isInTick) this.#unstored.add(outcomeKey);
    else this.#outsideTick = { outcomeKey, turn: joinTick() };
  }

  /** Returns the counts to store with a call, or an error if they contradict those that an earlier execution stored with it. */
  onCall(stored: UuidCounts = {}): UuidCounts | Error | undefined {
    for (const [outcomeKey, [storedInTick, storedTotal]] of Object.entries(stored)) {
      const [inTick, total = 0] = this.#byOutcome.get(outcomeKey) ?? [];
      // Either count may change alone: a cache moves draws into the tick, and a logger adds draws after it.
      const isSame = total === storedTotal || (storedInTick > 0 && inTick === storedInTick);
      if (total > 0 && !isSame) return shiftedError(storedTotal, total);
    }
    if (isCurrentTick(this.#outsideTick?.turn)) this.#unstored.add(this.#outsideTick!.outcomeKey);
    if (this.#unstored.size === 0) return undefined;
    const counts = Object.fromEntries([...this.#unstored].map((key) => [key, this.#byOutcome.get(key)!]));
    this.#unstored.clear();
    return counts;
  }
}

function shiftedError(before: number, now: number): Error {
  const text = `The workflow has drawn another number of UUIDs than before (${now} instead of ${before}), so its IDs may have changed. Put a draw that only some executions make into repeatable(), and one of a concurrent branch into a task. If a deploy has changed the draws, put that behind ctx.patched(). Then retry the run.`;
  return refusal("replay-uuids-shifted", text);
}
