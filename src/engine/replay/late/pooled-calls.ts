/**
 * Follows the items of a worker pool across a question:
 *
 * 1. Worker A pauses at a question. Worker B takes the remaining items, whose calls are late.
 * 2. After the answer, A takes its next item at once, although B had finished that item.
 *
 * A's call waits for the turn in which B made the equal one, and takes its place unless B repeats it, as an independent loop does.
 * Without arguments, B's call for its next item would look like that repeat, so A's call is refused.
 */
import type { CallOrigin, CallOrigins } from "./call-origins.ts";
import type { Call } from "../replay-problems.ts";

export class PooledCalls {
  /** Whether a call has taken the place of another branch's. */
  hasMovedItem = false;
  /** The contents of several calls of this execution, which identify no item. */
  readonly repeated: Set<string> = new Set();
  readonly #origins: CallOrigins;
  readonly #atTurnEnd: (step: () => void) => void;
  /** This execution's latest call with each content. */
  readonly #calls: Map<string, Call> = new Map();
  readonly #waiting: Set<{ readonly turn: string | undefined; decide(): void }> = new Set();

  constructor(origins: CallOrigins, atTurnEnd: (step: () => void) => void) {
    this.#origins = origins;
    this.#atTurnEnd = atTurnEnd;
  }

  /** Call this for each task and subgraph that shares its name with an earlier late call. */
  onCall(call: Call, content: string): void {
    if (this.#calls.has(content)) this.repeated.add(content);
    this.#calls.set(content, call);
  }

  /** Whether this execution has made an equal call from the same statement. */
  hasEqualCall({ content, origin }: { readonly content: string; readonly origin?: CallOrigin }): boolean {
    const call = this.#calls.get(content);
    return call !== undefined && this.#origins.compare(call, origin).site !== "other";
  }

  decideAfter<T>(turn: string | undefined, decide: () => T): Promise<T> {
    return new Promise((resolve) => this.#waiting.add({ turn, decide: () => resolve(decide()) }));
  }

  /** Decides the calls that wait for this turn, or without a turn the first one. Returns whether there was any. */
  release(turn?: string): boolean {
    const due = [...this.#waiting].filter((each, index) => (turn === undefined ? index === 0 : each.turn === turn));
    for (const each of due) if (this.#waiting.delete(each)) this.#atTurnEnd(each.decide);
    return due.length > 0;
  }
}
