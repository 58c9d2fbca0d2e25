/** Detects a connection that has pending calls but has stopped replying. */
import type { Timers } from "../../../src/ports.ts";

/**
 * The timeout is split into ticks, so that a paused or CPU-starved process reads buffered replies before it blames the
 * server.
 */
const ticksPerTimeout = 10;

export class ReplyWatchdog {
  readonly #timers: Timers;
  readonly #timeoutMs: number;
  readonly #onTimeout: () => void;
  readonly #settled: () => void = () => {
    this.#waiting -= 1;
    this.#answers += 1;
  };
  #waiting = 0;
  #answers = 0;
  #cancel: (() => void) | undefined;

  constructor(timers: Timers, timeoutMs: number, onTimeout: () => void) {
    this.#timers = timers;
    this.#timeoutMs = timeoutMs;
    this.#onTimeout = onTimeout;
  }

  /** Registers a pending call. Call the returned function when it settles. */
  begin(): () => void {
    this.#waiting += 1;
    if (!this.#cancel) this.#arm(1, this.#answers);
    return this.#settled;
  }

  /** Cancels the timer, which otherwise outlives the last reply. */
  close(): void {
    this.#cancel?.();
    this.#cancel = undefined;
  }

  /** One timer covers all calls and restarts after any reply, so a long queue that makes progress does not time out. */
  #arm(tick: number, before: number): void {
    const check = () => {
      this.#cancel = undefined;
      if (this.#waiting === 0) return;
      if (this.#answers !== before) this.#arm(1, this.#answers);
      else if (tick < ticksPerTimeout) this.#arm(tick + 1, before);
      else this.#onTimeout();
    };
    this.#cancel = this.#timers.after(this.#timeoutMs / ticksPerTimeout, check, { keepAlive: false });
  }
}
