import { AgentmaticError } from "../../errors.ts";

export interface SemaphoreOptions {
  readonly permits: number;
  /** The queue limit, counted separately for urgent and normal callers. */
  readonly maxWaiting: number;
  /** What a permit stands for, as in "a Postgres connection". Appears in the queue-full error. */
  readonly resource: string;
}

/** Limits concurrency. Waiting callers are served in arrival order, urgent ones first. */
export class Semaphore {
  readonly #options: SemaphoreOptions;
  readonly #urgent: PromiseWithResolvers<void>[] = [];
  readonly #normal: PromiseWithResolvers<void>[] = [];
  #available: number;

  constructor(options: SemaphoreOptions) {
    this.#options = options;
    this.#available = options.permits;
  }

  /** Runs `work` while holding a permit. Rejects with `ResourceExhausted` if the queue is full. */
  async run<T>(work: () => Promise<T>, { urgent = false }: { readonly urgent?: boolean } = {}): Promise<T> {
    if (this.#available > 0) this.#available -= 1;
    else await this.#enqueue(urgent ? this.#urgent : this.#normal);
    try {
      return await work();
    } finally {
      this.addPermit();
    }
  }

  addPermit(): void {
    const next = this.#urgent.shift() ?? this.#normal.shift();
    if (next) next.resolve();
    else this.#available += 1;
  }

  /** Rejects every waiting caller. Work that already holds a permit continues. */
  rejectWaiting(reason: unknown): void {
    for (const { reject } of [...this.#urgent.splice(0), ...this.#normal.splice(0)]) reject(reason);
  }

  #enqueue(queue: PromiseWithResolvers<void>[]): Promise<void> {
    const { maxWaiting, resource } = this.#options;
    if (queue.length >= maxWaiting) {
      const message = `${maxWaiting} requests are already waiting for ${resource}. Retry later or reduce concurrency.`;
      throw new AgentmaticError("ResourceExhausted", message, { retryAfterMs: 100 });
    }
    const waiter = Promise.withResolvers<void>();
    queue.push(waiter);
    return waiter.promise;
  }
}
