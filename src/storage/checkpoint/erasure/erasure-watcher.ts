/** Empties the caches of a long-lived process after another one has erased data, even if it never uses them again. */
import { backgroundPorts, type Ports } from "../../../ports.ts";
import { standaloneJobIntervalsMs } from "../../../run/background-job.ts";
import { zoneStores } from "../../../run/store/document-index.ts";
import { IdlePollingThrottle } from "../../../util/concurrency/idle-polling-throttle.ts";
import { Poller } from "../../../util/concurrency/poller.ts";
import { countContentFills } from "../../../util/content-caches.ts";
import type { Saver } from "../saver.ts";
import { clearCaches, hasNodeCaches, readLastErasure } from "./erasable-caches.ts";

export class ErasureWatcher {
  readonly #saver: Saver;
  readonly #poller: Poller;
  readonly #throttle: IdlePollingThrottle;
  /** The last erasure that the caches were cleared for, by zone's store. */
  readonly #handled: Map<Saver, string> = new Map();
  #lastFills = 0;

  constructor(saver: Saver, ports: Ports) {
    this.#saver = saver;
    this.#throttle = new IdlePollingThrottle(ports.clock, () => countContentFills() !== this.#lastFills);
    const poll = () => this.#poll();
    this.#poller = new Poller({
      ports: backgroundPorts(ports),
      intervalMs: standaloneJobIntervalsMs.erasures,
      subject: "erasures",
      poll,
    });
  }

  start(): void {
    this.#poller.start(standaloneJobIntervalsMs.erasures);
  }

  close(): void {
    void this.#poller.close();
  }

  /** A process that has cached nothing makes no request. */
  async #poll(): Promise<undefined> {
    if ((countContentFills() === 0 && !hasNodeCaches()) || !this.#throttle.shouldRead()) return;
    this.#lastFills = countContentFills();
    // One zone's outage must not hide an erasure in another.
    const results = await Promise.allSettled(zoneStores(this.#saver).map((store) => this.#check(store)));
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }

  async #check(store: Saver): Promise<void> {
    const erasureId = await readLastErasure(store);
    if (erasureId === undefined || erasureId === this.#handled.get(store)) return;
    await clearCaches(store, erasureId);
    this.#handled.set(store, erasureId);
  }
}
