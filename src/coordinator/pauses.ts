/** How long a coordinator waits before it tries again, and the waits themselves, which end when it closes. */
import type { Ports } from "../ports.ts";
import type { Tracked } from "./tracked.ts";

export const storeRetryFirstMs = 50;
export const storeRetryMaxMs = 2_000;
export const refusalDelayMs = 20;
const refusalDelayMaxMs = 2_000;

/** Before a run is placed again: none after its first refusal, since another worker may well take it. */
export function refusalDelay({ refusals }: Tracked): number {
  return refusals < 2 ? 0 : Math.min(refusalDelayMaxMs, refusalDelayMs * 2 ** Math.min(refusals, 10));
}

export class Pauses {
  readonly #ports: Ports;
  readonly #open: Set<() => void> = new Set();
  #closed = false;

  constructor(ports: Ports) {
    this.#ports = ports;
  }

  get closed(): boolean {
    return this.#closed;
  }

  /** Resolves after half of `delayMs` to all of it; at once when closed. */
  take(delayMs: number): Promise<void> {
    if (this.#closed) return Promise.resolve();
    const { timers, random } = this.#ports;
    return new Promise((resolve) => {
      const over = () => {
        cancel();
        this.#open.delete(over);
        resolve();
      };
      const cancel = timers.after(delayMs * (0.5 + random.next() / 2), over);
      this.#open.add(over);
    });
  }

  close(): void {
    this.#closed = true;
    for (const over of [...this.#open]) over();
  }
}
