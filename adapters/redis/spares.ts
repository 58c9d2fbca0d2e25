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
/** Each is given back to the server after so long without a call. */
export const unusedMs = 10_000;

interface Spare {
  readonly connection: Connection;
  usedMs: number;
}

export class Spares {
  #all: Spare[] = [];
  #dialledMs = Number.NEGATIVE_INFINITY;

  get isIdle(): boolean {
    return this.#all.every(({ connection }) => connection.isIdle);
  }

  /** Which one is to take the next call: the first that has room, else the one that has least. */
  beside(main: Connection, options: ConnectionOptions): Connection {
    if (main.calls < crowded && this.#all.length === 0) return main;
    const nowMs = options.ports.clock.monotonicMs();
    this.#dropUnused(nowMs);
    let least: Spare | undefined;
    let calls = main.calls;
    for (const spare of this.#all) {
      if (calls < share) break;
      if (!spare.connection.isOpen || spare.connection.calls >= calls) continue;
      least = spare;
      calls = spare.connection.calls;
    }
    if (calls >= crowded) this.#dial(options, nowMs);
    if (!least) return main;
    least.usedMs = nowMs;
    return least.connection;
  }

  /** At once. The answers that are waited for are lost. */
  end(): void {
    for (const { connection } of this.#all.splice(0)) connection.end();
  }

  /** Also where they are needed again: what has lain still for long may have been dropped on the way, without a word. */
  #dropUnused(nowMs: number): void {
    for (const { connection, usedMs } of this.#all) {
      if (nowMs - usedMs > unusedMs && connection.isIdle) connection.end();
      if (connection.isOver) this.#all = this.#all.filter((other) => other.connection !== connection);
    }
  }

  #dial(options: ConnectionOptions, nowMs: number): void {
    if (this.#all.length >= sparesMax || nowMs - this.#dialledMs < dialEveryMs) return;
    this.#dialledMs = nowMs;
    this.#all.push({ connection: new Connection(options), usedMs: nowMs });
  }
}
