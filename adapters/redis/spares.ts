/**
 * More connections for a writer that has many calls under way. Redis reads only some tens of kilobytes of each connection
 * before it syncs its log, and does nothing else while it syncs: of several it has more for each time.
 *
 * No call waits for a spare or fails for the lack of one: it takes none before it is open.
 */
import { Connection, type ConnectionOptions } from "./connection.ts";

export const sparesMax = 3;
/** Calls of one connection, from which the next is taken: about what the server reads of it at once. */
export const share = 32;
/** Calls of each connection, from which one more is opened: with 64 in all a second one costs more than it brings. */
export const crowded = 80;
/** Between two dials: a server that has its most of clients is not to be asked at every call. */
export const dialEveryMs = 250;
/** They are given back to the server after so long without need. */
export const unneededMs = 10_000;

export class Spares {
  #all: Connection[] = [];
  #dialledMs = Number.NEGATIVE_INFINITY;
  #neededMs = Number.NEGATIVE_INFINITY;

  get isIdle(): boolean {
    return this.#all.every(({ isIdle }) => isIdle);
  }

  /** Which one is to take the next call: the first that has room, else the one that has least. */
  beside(main: Connection, options: ConnectionOptions): Connection {
    if (main.calls < share && this.#all.length === 0) return main;
    const nowMs = options.ports.clock.monotonicMs();
    // Also where they are needed again: what has lain still for long may have been dropped on the way, without a word.
    if (nowMs - this.#neededMs > unneededMs && this.isIdle) this.end();
    if (main.calls < share) return main;
    this.#neededMs = nowMs;
    let least = main;
    for (const spare of this.#all) {
      if (!spare.isOpen) continue;
      if (spare.calls < share) return spare;
      if (spare.calls < least.calls) least = spare;
    }
    if (least.calls >= crowded && nowMs - this.#dialledMs >= dialEveryMs) this.#dial(options, nowMs);
    return least;
  }

  /** At once. The answers that are waited for are lost. */
  end(): void {
    for (const spare of this.#all.splice(0)) spare.end();
  }

  #dial(options: ConnectionOptions, nowMs: number): void {
    this.#dialledMs = nowMs;
    this.#all = this.#all.filter(({ isOver }) => !isOver);
    if (this.#all.length < sparesMax) this.#all.push(new Connection(options));
  }
}
