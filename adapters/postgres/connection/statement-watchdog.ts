/**
 * Detects statements that get no response in time. They share one timer, because setting and clearing a timer costs as
 * much as encoding a small commit.
 */
import type { Ports } from "../../../src/ports.ts";

interface Watched {
  readonly dueMs: number;
  readonly onTimeout: () => void;
}

export class StatementWatchdog {
  readonly limitMs: number;
  readonly #ports: Ports;
  /** All entries have the same timeout, so insertion order is deadline order. */
  readonly #watched: Set<Watched> = new Set();
  #cancel: (() => void) | undefined;

  constructor(limitMs: number, ports: Ports) {
    this.limitMs = limitMs;
    this.#ports = ports;
  }

  /** Calls `onTimeout` at the deadline, unless the returned function is called first. */
  add(onTimeout: () => void): () => void {
    const entry = { dueMs: this.#ports.clock.monotonicMs() + this.limitMs, onTimeout };
    this.#watched.add(entry);
    if (!this.#cancel) this.#scheduleCheck(this.limitMs);
    return () => this.#watched.delete(entry);
  }

  /** Cancels the timer if nothing is in flight. */
  close(): void {
    if (this.#watched.size > 0) return;
    this.#cancel?.();
    this.#cancel = undefined;
  }

  /** The timer outlives the last statement, so it must not keep the process alive. */
  #scheduleCheck(afterMs: number): void {
    this.#cancel = this.#ports.timers.after(afterMs, () => this.#check(), { keepAlive: false });
  }

  #check(): void {
    this.#cancel = undefined;
    const nowMs = this.#ports.clock.monotonicMs();
    for (const entry of this.#watched) {
      if (entry.dueMs > nowMs) {
        this.#scheduleCheck(entry.dueMs - nowMs);
        return;
      }
      this.#watched.delete(entry);
      entry.onTimeout();
    }
  }
}
