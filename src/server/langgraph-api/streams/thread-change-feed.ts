/**
 * Notifies a process's thread streams when to look for new runs, so that an idle stream never queries the store. A
 * notification carries no data: each stream then reads with its own caller's permissions.
 */

import type { Ports } from "../../../ports.ts";
import { zoneOf } from "../../../run/ids.ts";
import { eachRun, maxRunsPerQuery, type RunAndThreadIds } from "../../../run/store/run-store-interface.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import type { SearchHit, SearchIndex } from "../../../storage/checkpoint/search-index-interface.ts";
import { eachRecentResumeId, readResumeAlias } from "../../../storage/waits/resumes/resume-aliases.ts";
import { Poller } from "../../../util/concurrency/poller.ts";
import type { NewRunNotifier } from "../request/api-call-context.ts";

const pollMs = 500;
/** A run is stored some time after it is stamped, by a process with another clock. */
const lookbackMs = 5_000;
/** Without an index, a run that starts and ends between two polls is found within this time. */
const unindexedSweepMs = 30_000;
const minUnindexedChecks = 3;
/** With an index, the sweep only finds the runs that `lookbackMs` does not cover. */
const pollsPerIndexedCheck = 4;
const readConcurrency = 8;

const feedsBySaver: WeakMap<Saver, ThreadChangeFeed> = new WeakMap();

/** Returns the saver's feed. Without a saver, every stream is notified at each poll. */
export function threadChangeFeedOf(saver: Saver | undefined, ports: Ports): ThreadChangeFeed {
  const feed = (saver && feedsBySaver.get(saver)) ?? new ThreadChangeFeed(saver, ports);
  if (saver) feedsBySaver.set(saver, feed);
  return feed;
}

export class ThreadChangeFeed {
  readonly #saver: Saver | undefined;
  readonly #ports: Ports;
  readonly #watchersByZone: Map<string, StoreWatcher> = new Map();

  constructor(saver: Saver | undefined, ports: Ports) {
    this.#saver = saver;
    this.#ports = ports;
  }

  notifierFor(toStoredId: (threadId: string) => string = (id) => id): NewRunNotifier {
    return {
      subscribe: (threadId, listener) => this.#subscribe(toStoredId(threadId), listener),
      notify: (threadId) => this.#watchersByZone.get(zoneOf(threadId))?.notify(toStoredId(threadId)),
    };
  }

  #subscribe(threadId: string, listener: () => void): () => void {
    const zone = zoneOf(threadId);
    const watcher =
      this.#watchersByZone.get(zone) ?? new StoreWatcher(this.#saver?.zones?.get(zone) ?? this.#saver, this.#ports);
    this.#watchersByZone.set(zone, watcher);
    const thread = watcher.threads.get(threadId) ?? { listeners: new Set() };
    watcher.threads.set(threadId, thread);
    thread.listeners.add(listener);
    return () => {
      if (!thread.listeners.delete(listener) || thread.listeners.size > 0) return;
      watcher.threads.delete(threadId);
      if (watcher.threads.size > 0) return;
      this.#watchersByZone.delete(zone);
      void watcher.poller.close();
    };
  }
}

interface WatchedThread {
  readonly listeners: Set<() => void>;
  /** The thread's last commit when the sweep last checked it. */
  commitId?: string | null;
}

/** Polls one store for new runs, and checks a few threads in turn for any that the polls have missed. */
class StoreWatcher {
  /** In the order of the sweep. */
  readonly threads: Map<string, WatchedThread> = new Map();
  readonly poller: Poller;
  readonly #ports: Ports;
  #seenRunIds: ReadonlySet<string> = new Set();
  #seenResumeIds: ReadonlySet<string> = new Set();
  #polledAtMs: number;
  #polls = 0;

  constructor(saver: Saver | undefined, ports: Ports) {
    this.#ports = ports;
    this.#polledAtMs = ports.clock.wallMs();
    const poll = async () => {
      // After a failure, the streams read for themselves and report an outage to their clients.
      if (saver) await this.#poll(saver).catch(() => this.#notifyAll());
      else this.#notifyAll();
      return undefined;
    };
    this.poller = new Poller({ ports, intervalMs: pollMs, subject: "new runs", poll });
    this.poller.start(pollMs);
  }

  notify(threadId: string): void {
    for (const listener of this.threads.get(threadId)?.listeners ?? []) listener();
  }

  #notifyAll(): void {
    for (const threadId of this.threads.keys()) this.notify(threadId);
  }

  async #poll(saver: Saver): Promise<void> {
    const sinceMs = this.#polledAtMs - lookbackMs;
    this.#polledAtMs = this.#ports.clock.wallMs();
    await this.#findResumes(saver, sinceMs);
    if (saver.searchIndex) {
      await this.#findRecentRuns(saver, saver.searchIndex, sinceMs);
      if (++this.#polls % pollsPerIndexedCheck === 0) await this.#sweep(saver, 1);
    } else {
      await (saver.listLiveRunIds ? this.#findLiveRuns(saver) : this.#findRunningRuns(saver));
      await this.#sweep(
        saver,
        Math.max(minUnindexedChecks, Math.ceil((this.threads.size * pollMs) / unindexedSweepMs)),
      );
    }
  }

  /** A resume has no record, so no listing of runs finds it. */
  async #findResumes(saver: Saver, sinceMs: number): Promise<void> {
    const recent = new Set<string>();
    for await (const id of eachRecentResumeId(saver, sinceMs))
      if (recent.add(id).size > this.threads.size * (lookbackMs / pollMs)) return this.#notifyAll();
    const seen = new Set([...recent].filter((id) => this.#seenResumeIds.has(id)));
    await inBatches(
      [...recent].filter((id) => !seen.has(id)),
      async (id) => {
        const alias = await readResumeAlias(saver, id);
        if (!alias?.isSent) return;
        seen.add(id);
        this.notify(alias.threadId);
      },
    );
    this.#seenResumeIds = seen;
  }

  async #findRecentRuns(saver: Saver, index: SearchIndex, sinceMs: number): Promise<void> {
    const query = { terms: [], sinceMs, limit: maxRunsPerQuery };
    const hits: SearchHit[] = [];
    for (let hasMore = true; hasMore; ) {
      // In a busy store with few streams, it is cheaper for each stream to look at its own thread.
      if (hits.length > this.threads.size * (lookbackMs / pollMs)) return this.#notifyAll();
      const page = await index.runs({ ...query, after: hits.at(-1) });
      hits.push(...page);
      hasMore = page.length === query.limit;
    }
    const added = hits.filter(({ id }) => !this.#seenRunIds.has(id));
    this.#seenRunIds = new Set(hits.map(({ id }) => id));
    if (added.length > this.threads.size) return this.#notifyAll();
    await inBatches(added, async ({ id }) => {
      const run = await saver.getRun(id, { omitInput: true });
      if (run) this.notify(run.spec.threadId);
    });
  }

  /** Reads only the records of watched threads, once each, however many runs are queued. */
  async #findLiveRuns(saver: Saver): Promise<void> {
    const watched: RunAndThreadIds[] = [];
    for (let after = "", hasMore = true; hasMore; ) {
      const page = (await saver.listLiveRunIds?.({ after, limit: maxRunsPerQuery })) ?? [];
      watched.push(...page.filter(({ threadId }) => this.threads.has(threadId)));
      after = page.at(-1)?.runId ?? after;
      hasMore = page.length === maxRunsPerQuery;
    }
    const seen = new Set(watched.map(({ runId }) => runId).filter((runId) => this.#seenRunIds.has(runId)));
    const added = watched.filter(({ runId }) => !seen.has(runId));
    await inBatches(added, async ({ runId, threadId }) => {
      // A run can be listed before it is stored, when the streams would not find it yet.
      if (!(await saver.getRun(runId, { omitInput: true }))) return;
      seen.add(runId);
      this.notify(threadId);
    });
    this.#seenRunIds = seen;
  }

  async #findRunningRuns(saver: Saver): Promise<void> {
    const running = new Set<string>();
    for await (const { spec } of eachRun(saver, { statuses: ["running"], limit: maxRunsPerQuery, omitInput: true })) {
      running.add(spec.runId);
      if (!this.#seenRunIds.has(spec.runId)) this.notify(spec.threadId);
    }
    this.#seenRunIds = running;
  }

  #sweep(saver: Saver, count: number): Promise<void> {
    const due = [...this.threads].slice(0, count);
    for (const [threadId, thread] of due) {
      this.threads.delete(threadId);
      this.threads.set(threadId, thread);
    }
    return inBatches(due, async ([threadId, thread]) => {
      const commitId = (await saver.head(threadId))?.commitId ?? null;
      if (commitId !== (thread.commitId ?? null)) this.notify(threadId);
      thread.commitId = commitId;
    });
  }
}

async function inBatches<T>(items: readonly T[], read: (item: T) => Promise<void>): Promise<void> {
  for (let start = 0; start < items.length; start += readConcurrency)
    await Promise.all(items.slice(start, start + readConcurrency).map(read));
}
