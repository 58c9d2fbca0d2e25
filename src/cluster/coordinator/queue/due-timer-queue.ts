/** Orders due timers as the run queue orders runs, so that one tenant's batch does not put off the wake-ups of the others. */

import type { StoredDocument } from "../../../run/store/document-store-interface.ts";
import type { DueEntryQueue } from "../../../run/store/due-time-poller.ts";
import { dueTimeOf, hashQueueKey, readTimerRank } from "../../../run/store/timer-documents.ts";
import type { QueueOptions } from "./limits.ts";
import { RunQueue } from "./run-queue.ts";

export class DueTimerQueue implements DueEntryQueue {
  readonly #queue: RunQueue<StoredDocument>;

  /** Only the keys' shares apply here. Their limits apply once the wake-ups are admitted. */
  constructor({ perKey = {}, keys = {} }: QueueOptions) {
    const shares = Object.entries(keys).map(([key, { share = 1 }]) => [hashQueueKey(key), { share }]);
    this.#queue = new RunQueue({ perKey: { share: perKey.share ?? 1 }, keys: Object.fromEntries(shares) });
  }

  get size(): number {
    return this.#queue.size;
  }

  add(timer: StoredDocument): void {
    const { keyHash: key = "", priority = "normal" } = readTimerRank(timer);
    const sinceMs = dueTimeOf(timer.key);
    this.#queue.add(timer, { key, priority, needs: "", sinceMs, hasStarted: false, notBeforeMs: 0 });
  }

  take(count: number): StoredDocument[] {
    const taken: StoredDocument[] = [];
    this.#queue.drain(0, (timer) => {
      if (taken.length === count) return "stop";
      taken.push(timer);
      return "done";
    });
    for (const timer of taken) this.#queue.remove(timer);
    return taken;
  }
}
