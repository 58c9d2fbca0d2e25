/**
 * Lets as many statements through as there are connections. The rest wait here and not in the driver, so that a lease's
 * renewal does not stand behind a thousand admissions, and a silent server can be told from a long queue.
 */
import { AgentmaticError } from "../../src/errors.ts";

interface Waiting {
  readonly resolve: () => void;
  readonly reject: (thrown: unknown) => void;
}

export class Gate {
  readonly #queueMax: number;
  readonly #urgent: Waiting[] = [];
  readonly #others: Waiting[] = [];
  #free: number;

  constructor(slots: number, queueMax: number) {
    this.#free = slots;
    this.#queueMax = queueMax;
  }

  /**
   * Resolves when a slot is the caller's, who gives it back with `leave`; undefined where it is at once. Throws
   * `ResourceExhausted` on a full queue.
   */
  enter(urgent: boolean): Promise<void> | undefined {
    if (this.#free > 0) {
      this.#free -= 1;
      return undefined;
    }
    const queue = urgent ? this.#urgent : this.#others;
    if (queue.length >= this.#queueMax) {
      const message = `${this.#queueMax} statements wait for a connection to Postgres already`;
      throw new AgentmaticError("ResourceExhausted", message, { retryAfterMs: 100 });
    }
    return new Promise<void>((resolve, reject) => queue.push({ resolve, reject }));
  }

  leave(): void {
    const next = this.#urgent.shift() ?? this.#others.shift();
    if (next) next.resolve();
    else this.#free += 1;
  }

  /** Rejects all who wait. */
  turnAway(thrown: unknown): void {
    for (const { reject } of [...this.#urgent.splice(0), ...this.#others.splice(0)]) reject(thrown);
  }
}
