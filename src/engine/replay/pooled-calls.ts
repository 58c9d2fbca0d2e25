/**
 * Follows the items of a worker pool across a question:
 *
 * 1. Worker A pauses at a question. Worker B takes the remaining items, whose calls are late.
 * 2. After the answer, A takes its next item at once, although B had finished that item.
 *
 * Arguments that no other call has identify such an item. Any other call cannot be told from that of an independent loop, and is refused.
 */
import type { CallOrigin, CallOrigins } from "./call-origins.ts";
import type { Call } from "./replay-problems.ts";

/** The part of a late call that shows whether another worker makes it now. */
interface EarlierCall {
  readonly content: string;
  readonly origin?: CallOrigin;
  readonly placeInLoop?: string | undefined;
}

export class PooledCalls {
  readonly #origins: CallOrigins;
  /** This execution's latest call with each content. */
  readonly #calls: Map<string, Call> = new Map();
  /** The names whose arguments have recurred, and so identify no item. */
  readonly #repeatedNames: Set<string> = new Set();
  #hasMovedItem = false;

  constructor(origins: CallOrigins) {
    this.#origins = origins;
  }

  /** Call this for each task and subgraph that shares its name with an earlier late call. */
  onCall(call: Call, content: string): void {
    if (this.#calls.has(content)) this.#repeatedNames.add(call.name);
    this.#calls.set(content, call);
  }

  /** Returns the call that another worker made for the same item. `equal` lists the unclaimed calls with that content. */
  findMoved<Earlier extends EarlierCall>(call: Call, equal: readonly Earlier[]): Earlier | undefined {
    const [only, other] = equal;
    if (!only || call.args.length === 0 || this.#repeatedNames.has(call.name)) return undefined;
    const isMoved = !other && (this.#hasMovedItem || only.placeInLoop) && this.hasEqualCall(only);
    if (isMoved) this.#hasMovedItem = true;
    else this.#repeatedNames.add(call.name);
    return isMoved ? only : undefined;
  }

  /** Whether this execution has made an equal call from the same statement. */
  hasEqualCall({ content, origin }: EarlierCall): boolean {
    const call = this.#calls.get(content);
    return call !== undefined && this.#origins.compare(call, origin).site !== "other";
  }
}
