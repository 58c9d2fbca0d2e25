/** Subscribes a stream to each attempt of its run at the moment of the wake-up, so that it misses none of that attempt's events. */

import type { SubscriptionOptions } from "../../run/events/delivery-options.ts";
import type { EventKind } from "../../run/events/run-event.ts";
import type { RunRecord } from "../../run/run-record.ts";
import type { RunHandle, Runner } from "../../run/runner-interface.ts";

export interface WakeUpSubscription {
  /** Returns the handle of the first attempt after this one, if this process has woken it. */
  takeAfter(attempt: number): Promise<RunHandle> | undefined;
  close(): void;
}

type Listener = (run: RunRecord) => void;

export class WakeUpSubscriptions {
  readonly #runner: Runner;
  readonly #listeners: Map<string, Set<Listener>> = new Map();
  #stopListening: (() => void) | undefined;

  constructor(runner: Runner) {
    this.#runner = runner;
  }

  open(runId: string, events: readonly EventKind[], delivery: SubscriptionOptions): WakeUpSubscription {
    const handles = new Map<number, Promise<RunHandle>>();
    const stop = this.#listen(runId, ({ state, headSeq }) => {
      const handle = this.#runner.join!(runId, events, headSeq, delivery);
      handle.then(({ end }) => end).catch(() => undefined);
      handles.set(state.attempt, handle);
    });
    const discardUpTo = (last: number) => {
      for (const [attempt, handle] of handles) {
        if (attempt > last) return;
        handles.delete(attempt);
        // An unread subscription would block the run through backpressure.
        handle.then(({ events }) => events[Symbol.asyncIterator]().return?.()).catch(() => undefined);
      }
    };
    return {
      takeAfter(attempt) {
        discardUpTo(attempt);
        const handle = handles.get(attempt + 1);
        handles.delete(attempt + 1);
        // If another process woke the run first, the caller joins it late, and a later handle would repeat those events.
        if (!handle) discardUpTo(Number.POSITIVE_INFINITY);
        return handle;
      },
      close() {
        stop();
        discardUpTo(Number.POSITIVE_INFINITY);
      },
    };
  }

  #listen(runId: string, listener: Listener): () => void {
    const listeners = this.#listeners.get(runId) ?? new Set();
    this.#listeners.set(runId, listeners.add(listener));
    this.#stopListening ??= this.#runner.onWoken?.((run) => {
      for (const each of this.#listeners.get(run.spec.runId) ?? []) each(run);
    });
    return () => {
      if (listeners.delete(listener) && listeners.size === 0) this.#listeners.delete(runId);
      if (this.#listeners.size > 0) return;
      this.#stopListening?.();
      this.#stopListening = undefined;
    };
  }
}
