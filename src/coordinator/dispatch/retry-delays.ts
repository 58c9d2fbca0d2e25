/** The coordinator's backoff delays for failed store calls and rejected placements. */
import type { Ports } from "../../ports.ts";
import { type BackoffPolicy, exponentialDelayMs, withJitter } from "../../util/backoff.ts";
import type { TrackedRun } from "./tracked-run.ts";

export const storeBackoff: BackoffPolicy = { initialMs: 50, maxMs: 2_000 };
export const placementBackoff: BackoffPolicy = { initialMs: 20, maxMs: 2_000 };

/**
 * The delay before a rejected run is placed again. The first retry is immediate, since another worker may accept it.
 */
export function placementBackoffMs({ placementFailures: failures }: TrackedRun): number {
  return failures < 2 ? 0 : exponentialDelayMs(placementBackoff, failures);
}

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
