/** Deletes what no request will: expired memories and threads, the threads of stateless runs, and the rest of crashed deletions. */
import type { CoordinatorCore } from "../coordinator/coordinator-core.ts";
import { deleteExpiredItems } from "../long-term-store/delete-expired-items.ts";
import { finishThreadDeletions } from "../records/delete-thread.ts";
import { DueDocuments } from "../records/due-documents.ts";
import type { DataApi } from "../run/api/thread-search-and-store-api.ts";
import { documentName } from "../run/store/collections.ts";
import { Poller } from "../util/poller.ts";
import { deleteTemporaryThreads, expireIfUnused } from "./operations/delete-temporary-threads.ts";

const intervalMs = 60 * 60 * 1000;
/** A thread's TTL is given in minutes. */
const threadIntervalMs = 60 * 1000;
/** Searching for unindexed temporary threads reads every thread record on some stores, so it happens once a day. */
const sweepsPerSearch = 24;

export class BackgroundCleanup {
  readonly #coordinator: CoordinatorCore;
  readonly #data: () => DataApi;
  readonly #jobs: readonly (Poller | DueDocuments)[];
  #sweeps = 0;

  constructor(coordinator: CoordinatorCore, data: () => DataApi) {
    const { saver: documents, ports } = coordinator;
    this.#coordinator = coordinator;
    this.#data = data;
    this.#jobs = [
      new Poller({ ports, intervalMs, subject: "expired items and threads", poll: () => this.#sweep() }),
      new DueDocuments({
        documents,
        collection: "thread",
        ports,
        intervalMs: threadIntervalMs,
        subject: "expired threads",
        handle: ({ key }) => expireIfUnused(coordinator, data(), documentName(key)),
      }),
    ];
  }

  start(): void {
    for (const job of this.#jobs) job.start(job instanceof DueDocuments ? threadIntervalMs : intervalMs);
  }

  async close(): Promise<void> {
    await Promise.all(this.#jobs.map((job) => job.close()));
  }

  async #sweep(): Promise<undefined> {
    const { saver, ports } = this.#coordinator;
    await finishThreadDeletions(saver, ports.clock.wallMs());
    await deleteExpiredItems(saver, ports.clock.wallMs());
    if (this.#sweeps++ % sweepsPerSearch === 0) await deleteTemporaryThreads(this.#coordinator, this.#data());
  }
}
