/** Tells the callers that poll a thread when to read it at once: when one of its runs is continued anywhere, or ends in another process. */

import type { Saver } from "../checkpoint/saver.ts";
import { publishIfRequested } from "../checkpoint/thread-notifier.ts";

const watchersBySaver: WeakMap<Saver, Map<string, Set<() => void>>> = new WeakMap();

/** Returns a function that stops watching. Notifications can be lost, so the caller must still poll, and call `requestChanges` if it watches for long. */
export function watchThread(saver: Saver, threadId: string, onChange: () => void): () => void {
  const threads = watchersBySaver.get(saver) ?? startListening(saver);
  const watchers = threads.get(threadId) ?? new Set();
  threads.set(threadId, watchers.add(onChange));
  saver.releases?.requestChanges?.();
  return () => {
    if (watchers.delete(onChange) && watchers.size === 0) threads.delete(threadId);
  };
}

/** Call this after the change is stored. */
export function announceThreadChange(saver: Saver, threadId: string): void {
  notifyWatchers(saver, threadId);
  publishIfRequested(saver.releases, threadId);
}

function startListening(saver: Saver): Map<string, Set<() => void>> {
  const threads = new Map<string, Set<() => void>>();
  watchersBySaver.set(saver, threads);
  saver.releases?.listen((threadId) => notifyWatchers(saver, threadId));
  return threads;
}

function notifyWatchers(saver: Saver, threadId: string): void {
  for (const onChange of watchersBySaver.get(saver)?.get(threadId) ?? []) onChange();
}
