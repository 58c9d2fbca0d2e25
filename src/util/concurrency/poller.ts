import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { outsideRequest } from "../outside-request.ts";

export interface PollerOptions {
  readonly ports: Ports;
  /** The longest time from the end of one poll to the start of the next. */
  readonly intervalMs: number;
  /** What is polled, as in "schedules". Appears in the warning after a failed poll. */
  readonly subject: string;
  /** May resolve with a delay shorter than `intervalMs` if it knows when the next work is due. */
  readonly poll: () => Promise<number | undefined>;
}

/** The longest delay that every timer accepts. */
const maxDelayMs = 2 ** 31 - 1;

/**
 * Calls a function periodically and on demand, one call at a time, and never in the async context of the code that asked for a poll. A failed
 * poll is logged and polling continues.
 */
export class Poller {
  readonly #options: PollerOptions;
  #cancelTimer: (() => void) | undefined;
  #running: Promise<void> | undefined;
  #pollAgain = false;
  #closed = false;

  constructor(options: PollerOptions) {
    this.#options = options;
  }

  /** Starts polling after `delayMs`. Does nothing if polling has already started. */
  start(delayMs = 0): void {
    if (this.#options.ports.skipsPeriodicChecks) {
      if (delayMs === 0) this.pollNow();
      return;
    }
    if (this.#cancelTimer || this.#running) return;
    if (delayMs > 0) this.#schedule(delayMs);
    else this.pollNow();
  }

  /** Polls immediately, or straight after the poll in progress. Starts polling if necessary. */
  pollNow(): void {
    if (this.#closed) return;
    if (this.#running) {
      this.#pollAgain = true;
      return;
    }
    this.#cancelTimer?.();
    this.#running = outsideRequest(() => this.#run());
  }

  /** Stops polling permanently, and waits for the poll in progress. */
  async close(): Promise<void> {
    this.#closed = true;
    this.#cancelTimer?.();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { ports, subject, poll } = this.#options;
    const intervalMs = ports.skipsPeriodicChecks ? Number.POSITIVE_INFINITY : this.#options.intervalMs;
    let delayMs = intervalMs;
    try {
      do {
        this.#pollAgain = false;
        delayMs = Math.max(0, Math.min(intervalMs, (await poll()) ?? intervalMs));
      } while (this.#pollAgain && !this.#closed);
    } catch (thrown) {
      ports.logger.log("warn", `Failed to poll for ${subject}; will retry`, {
        code: AgentmaticError.from(thrown).code,
      });
    }
    this.#running = undefined;
    this.#schedule(delayMs);
  }

  #schedule(delayMs: number): void {
    if (this.#closed || delayMs === Number.POSITIVE_INFINITY) return;
    this.#cancelTimer = this.#options.ports.timers.after(Math.min(delayMs, maxDelayMs), () => this.pollNow());
  }
}
