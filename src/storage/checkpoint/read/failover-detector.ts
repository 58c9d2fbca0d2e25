import type { Clock } from "../../../ports.ts";
import type { Saver } from "../saver.ts";

/** A write that relies on a lost one can be retried until this long after the failover. */
const doubtMs = 600_000;

/** Notices from its incarnation when one store may have lost writes. */
export class FailoverDetector {
  readonly #store: Saver;
  readonly #clock: Clock;
  #incarnation: Promise<string | undefined>;
  #doubtUntilMs = Number.NEGATIVE_INFINITY;

  /** A failover before this call goes unnoticed. It affects only the work of other processes, which they or the scan repair. */
  constructor(store: Saver, clock: Clock) {
    this.#store = store;
    this.#clock = clock;
    this.#incarnation = this.#read();
  }

  /** Whether an operation that has ended by now may have met a failover. True if the store cannot tell. Never rejects. */
  async mayHaveLostWrites(): Promise<boolean> {
    const known = await this.#incarnation;
    const current = await this.#read();
    if (current === undefined) return true;
    if (current !== known) this.#doubtUntilMs = this.#clock.monotonicMs() + doubtMs;
    this.#incarnation = Promise.resolve(current);
    return this.#clock.monotonicMs() < this.#doubtUntilMs;
  }

  async #read(): Promise<string | undefined> {
    return await this.#store.readIncarnation?.().catch(() => undefined);
  }
}
