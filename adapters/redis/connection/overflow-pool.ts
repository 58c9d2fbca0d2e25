/**
 * Opens extra connections under heavy write load. Redis reads only tens of kilobytes per connection before each
 * blocking fsync, so more connections put more writes into one fsync.
 *
 * An extra connection is used only once it is open, so no call waits for one or fails without one.
 */
import { RedisConnection, type RedisConnectionOptions } from "./connection.ts";

export const maxExtraConnections = 3;
/**
 * Above this many pending calls the next connection is preferred. It is about what Redis reads from one connection at a
 * time.
 */
export const targetCalls = 32;
/**
 * Another connection opens once each has this many pending calls. At 64 calls, a second connection was slower than one.
 */
export const growAtCalls = 80;
/** Spaces out connection attempts, so that a server at its client limit is not retried on every call. */
export const dialEveryMs = 250;
/** An extra connection is closed after being idle for this long. */
export const idleTimeoutMs = 10_000;

interface PooledConnection {
  readonly connection: RedisConnection;
  usedMs: number;
}

export class OverflowPool {
  #all: PooledConnection[] = [];
  #dialledMs = Number.NEGATIVE_INFINITY;

  get isIdle(): boolean {
    return this.#all.every(({ connection }) => connection.isIdle);
  }

  /** Picks the first connection with spare capacity, or else the least loaded one. */
  pick(main: RedisConnection, options: RedisConnectionOptions): RedisConnection {
    if (main.calls < growAtCalls && this.#all.length === 0) return main;
    const nowMs = options.ports.clock.monotonicMs();
    this.#dropUnused(nowMs);
    let least: PooledConnection | undefined;
    let calls = main.calls;
    for (const spare of this.#all) {
      if (calls < targetCalls) break;
      if (!spare.connection.isOpen || spare.connection.calls >= calls) continue;
      least = spare;
      calls = spare.connection.calls;
    }
    if (calls >= growAtCalls) this.#dial(options, nowMs);
    if (!least) return main;
    least.usedMs = nowMs;
    return least.connection;
  }

  /** Closes all extra connections immediately and rejects their pending calls. */
  end(): void {
    for (const { connection } of this.#all.splice(0)) connection.end();
  }

  /** Closes long-idle connections even if load has returned, because the network may have dropped them silently. */
  #dropUnused(nowMs: number): void {
    for (const { connection, usedMs } of this.#all) {
      if (nowMs - usedMs > idleTimeoutMs && connection.isIdle) connection.end();
      if (connection.isClosed) this.#all = this.#all.filter((other) => other.connection !== connection);
    }
  }

  #dial(options: RedisConnectionOptions, nowMs: number): void {
    if (this.#all.length >= maxExtraConnections || nowMs - this.#dialledMs < dialEveryMs) return;
    this.#dialledMs = nowMs;
    this.#all.push({ connection: new RedisConnection(options), usedMs: nowMs });
  }
}
