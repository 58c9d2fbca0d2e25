/**
 * Shares one poll among all runs in this process that wait for the same thread. A poll reads all of the thread's
 * unfinished runs, so 200 separate pollers would starve the active run of store capacity.
 */

import { sleep, type Timers } from "../../ports.ts";
import type { RunRecord } from "../../run/run-record.ts";
import { listThreadRuns } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { watchThread } from "../../storage/waits/thread-watchers.ts";

const pollMs = 50;

export class ThreadPoller {
  readonly #saver: Saver;
  readonly #timers: Timers;
  readonly #polls: Map<string, Promise<readonly RunRecord[]>> = new Map();
  readonly #longPauses: Map<string, Promise<void>> = new Map();
  readonly #pauses: Map<string, { readonly over: Promise<void>; end(): void }> = new Map();

  constructor(saver: Saver, timers: Timers) {
    this.#saver = saver;
    this.#timers = timers;
  }

  /** Returns the run that holds the thread, which may be paused. It joins a poll in flight, so the result may be slightly stale. */
  async active(threadId: string): Promise<RunRecord | undefined> {
    return (await this.#poll(threadId)).find(({ active }) => active);
  }

  /** Whether a shared poll finds the run as it was. */
  async isUnchanged({ spec, state, active }: RunRecord): Promise<boolean> {
    const current = (await this.#poll(spec.threadId)).find((run) => run.spec.runId === spec.runId);
    return current?.state.revision === state.revision && current.active === active;
  }

  #poll(threadId: string): Promise<readonly RunRecord[]> {
    const poll = this.#polls.get(threadId) ?? this.#list(threadId).finally(() => this.#polls.delete(threadId));
    this.#polls.set(threadId, poll);
    return poll;
  }

  #list(threadId: string): Promise<readonly RunRecord[]> {
    return listThreadRuns(this.#saver, threadId, { statuses: ["queued", "running", "interrupted"], omitInput: true });
  }

  /** Waits behind a paused run, which can hold the thread for months. It returns early if one of the thread's runs changes. */
  pauseLong(threadId: string, delayMs: number): Promise<void> {
    const existing = this.#longPauses.get(threadId);
    if (existing) return existing;
    const changed = new AbortController();
    const unwatch = watchThread(this.#saver, threadId, () => changed.abort());
    const end = () => {
      unwatch();
      this.#longPauses.delete(threadId);
    };
    const over = sleep(this.#timers, delayMs, changed.signal).then(end, end);
    this.#longPauses.set(threadId, over);
    return over;
  }

  /** Waits for the poll interval, or less if the thread is released earlier. */
  pause(threadId: string): Promise<void> {
    const existing = this.#pauses.get(threadId);
    if (existing) return existing.over;
    const { promise: over, resolve } = Promise.withResolvers<void>();
    const cancel = this.#timers.after(pollMs, () => this.wake(threadId));
    const unsubscribe = this.#saver.releases?.listen((released) => {
      if (released === threadId) this.wake(threadId);
    });
    const end = () => {
      cancel();
      unsubscribe?.();
      resolve();
    };
    this.#pauses.set(threadId, { over, end });
    return over;
  }

  wake(threadId: string): void {
    const pause = this.#pauses.get(threadId);
    if (!pause) return;
    this.#pauses.delete(threadId);
    pause.end();
  }
}
