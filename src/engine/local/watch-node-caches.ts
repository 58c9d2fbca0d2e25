/** Empties the node caches of a process without a cluster after another process has erased data. */

import type { Timers } from "../../ports.ts";
import { isClosedStoreError } from "../../run/errors/closed-store-error.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { clearCaches, hasNodeCaches, readLastErasure } from "../../storage/checkpoint/erasure/erasable-caches.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";

/** Erased results are never served, so polls can be rare enough to let idle connections close. */
const pollIntervalMs = 600_000;
const watched: WeakSet<Saver> = new WeakSet();

/** Unlike an `ErasureWatcher`, this has no owner to close it. It ends when the store is closed or garbage-collected. */
export function watchNodeCaches(saver: Saver, timers: Timers): void {
  if (hasNodeCaches()) for (const store of zoneStores(saver)) schedulePoll(store, timers);
}

function schedulePoll(store: Saver, timers: Timers): void {
  if (watched.has(store)) return;
  watched.add(store);
  const reference = new WeakRef(store);
  timers.after(pollIntervalMs, () => void poll(reference.deref(), timers), { keepAlive: false });
}

async function poll(store: Saver | undefined, timers: Timers): Promise<void> {
  if (!store) return;
  watched.delete(store);
  try {
    const erasureId = await readLastErasure(store);
    if (erasureId !== undefined) await clearCaches(store, erasureId);
  } catch (thrown) {
    // After an outage, the next poll tries again.
    if (isClosedStoreError(thrown)) return;
  }
  watchNodeCaches(store, timers);
}
