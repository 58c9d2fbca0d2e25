/**
 * Shares one poll among all runs in this process that wait for the same thread. A poll reads all of the thread's
 * unfinished runs, so 200 separate pollers would starve the active run of store capacity.
 */

import type { Timers } from "../../ports.ts";
import type { RunRecord } from "../../run/run-record.ts";
import { activeRun } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";

const pollMs = 50;

export class ThreadPoller {
  readonly #saver: Saver;
  readonly #timers: Timers;
  readonly #polls: Map<string, Promise<RunRecord | undefined>> = new Map();
  readonly #pauses: Map<string, { readonly over: Promise<void>; end(): void }> = new Map();

  constructor(saver: Saver, timers: Timers) {
    this.#saver = saver;
    this.#timers = timers;
  }

  /** Returns the thread's active run. It joins a poll in flight, so the result may be slightly stale. */
  active(threadId: string): Promise<RunRecord | undefined> {
    const poll =
      this.#polls.get(threadId) ?? activeRun(this.#saver, threadId).finally(() => this.#polls.delete(threadId));
    this.#polls.set(threadId, poll);
    return poll;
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
