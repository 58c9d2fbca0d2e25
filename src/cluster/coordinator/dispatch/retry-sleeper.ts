/** Sleeps between retries, and wakes early when the coordinator closes. */
import type { Ports } from "../../../ports.ts";
import { withJitter } from "../../../util/backoff.ts";

export class RetrySleeper {
  readonly #ports: Ports;
  readonly #pending: Set<() => void> = new Set();
  #closed = false;

  constructor(ports: Ports) {
    this.#ports = ports;
  }

  get closed(): boolean {
    return this.#closed;
  }

  /** Sleeps for `delayMs` with jitter, or until `close`. */
  sleep(delayMs: number): Promise<void> {
    if (this.#closed) return Promise.resolve();
    const { timers, random } = this.#ports;
    return new Promise((resolve) => {
      const wake = () => {
        cancel();
        this.#pending.delete(wake);
        resolve();
      };
      const cancel = timers.after(withJitter(delayMs, random), wake);
      this.#pending.add(wake);
    });
  }

  close(): void {
    this.#closed = true;
    for (const wake of [...this.#pending]) wake();
  }
}
