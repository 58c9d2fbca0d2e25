/**
 * Holds a checkpoint or an outcome that every attempt derives alike from the run's record, so that it needs no request of its own. Whatever
 * the run stores next may depend on it, so that write takes it along, and all others wait for that one.
 */

import type { Timers } from "../../ports.ts";
import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import type { TaskWrites } from "../../storage/checkpoint/saver.ts";
import type { CommitParts } from "./checkpoint-journal.ts";

/** Until the write is stored, readers see an empty thread or an open wait. So it does not wait for a slow task. */
const maxDelayMs = 25;

export class DeferredWrite {
  readonly #send: (parts: CommitParts) => Promise<unknown>;
  readonly #cancelTimer: () => void;
  #parts: CommitParts | undefined;
  /** The request that carries `#parts`, while it is in flight. */
  #sending: Promise<void> | undefined;

  constructor(parts: CommitParts, timers: Timers, send: (parts: CommitParts) => Promise<unknown>) {
    this.#parts = parts;
    this.#send = send;
    // If the store is failing, the run's next own write finds that out.
    this.#cancelTimer = timers.after(maxDelayMs, () => void this.sendWith([]).catch(() => {}), { keepAlive: false });
  }

  get isPending(): boolean {
    return this.#parts !== undefined;
  }

  /** Resolves once both the deferred write and `writes` are stored. */
  async sendWith(writes: readonly TaskWrites[]): Promise<void> {
    // If the store has only refused the other request's writes, this one tries again.
    while (this.#sending) await this.#sending.catch(throwIfInfrastructureError);
    if (this.#parts) {
      this.#sending = this.#sendAll(this.#parts, writes);
      await this.#sending;
    } else if (writes.length > 0) await this.#send({ writes });
  }

  /** Leaves the write to the next one, however long that takes. */
  stopTimer(): void {
    this.#cancelTimer();
  }

  async #sendAll(parts: CommitParts, writes: readonly TaskWrites[]): Promise<void> {
    this.#cancelTimer();
    try {
      await this.#send(writes.length > 0 ? { ...parts, writes: [...(parts.writes ?? []), ...writes] } : parts);
      this.#parts = undefined;
    } finally {
      this.#sending = undefined;
    }
  }
}

function throwIfInfrastructureError(thrown: unknown): void {
  if (isInfrastructureError(thrown)) throw thrown;
}
