/** Notices a connection that has gone silent: nothing was answered for a time, although answers are waited for. */
import type { Timers } from "../../src/ports.ts";

/**
 * The time is counted in parts: a process that stands still itself, or gets little of a processor, comes to each of them
 * late, and reads what has been answered in between.
 */
const parts = 10;

export class Watch {
  readonly #timers: Timers;
  readonly #silentMs: number;
  readonly #onSilent: () => void;
  readonly #settled: () => void = () => {
    this.#waiting -= 1;
    this.#answers += 1;
  };
  #waiting = 0;
  #answers = 0;
  #cancel: (() => void) | undefined;

  constructor(timers: Timers, silentMs: number, onSilent: () => void) {
    this.#timers = timers;
    this.#silentMs = silentMs;
    this.#onSilent = onSilent;
  }

  /** A call goes out; the returned function says that it is settled. */
  begin(): () => void {
    this.#waiting += 1;
    if (!this.#cancel) this.#arm(1, this.#answers);
    return this.#settled;
  }

  /** Lets the timer go, which outlives the last answer. */
  close(): void {
    this.#cancel?.();
    this.#cancel = undefined;
  }

  /** One timer for all calls, also for those that go one after the other: a long queue that moves is not silence. */
  #arm(part: number, before: number): void {
    this.#cancel = this.#timers.after(this.#silentMs / parts, () => {
      this.#cancel = undefined;
      if (this.#waiting === 0) return;
      if (this.#answers !== before) this.#arm(1, this.#answers);
      else if (part < parts) this.#arm(part + 1, before);
      else this.#onSilent();
    });
  }
}
