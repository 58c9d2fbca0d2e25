/**
 * Maintains the markers by which `wake` lists paused runs in the order of their due times. A marker is written before the head that
 * stores its due time, so a waker that finds an unused marker cannot tell from the run whether it is obsolete or about to be used.
 *
 * The head's `dueEpoch` decides that. A marker's key has the epoch of the head that its writer read, and the write that uses the
 * marker raises the epoch. An unused marker of an earlier epoch can therefore never be used, and is safe to delete. To delete the
 * marker of a writer that has crashed, a waker first raises the epoch. If that writer was only slow, its conditional write fails, and
 * it starts again with a new marker.
 */

import type { HeadRun } from "../format/log-entries.ts";
import type { ThreadHeadObject } from "../format/thread-head-object.ts";
import { storePausedRun } from "../head/head-changes.ts";
import type { StoreContext } from "../store-context.ts";
import { dueMarkerOf, type MarkerWriter } from "./run-markers.ts";

/** Writes the marker for a paused run's due time, if it has one, and returns the head that stores the run. */
export async function storeWithDueMarker(
  store: StoreContext,
  writeMarker: MarkerWriter,
  thread: ThreadHeadObject,
  paused: HeadRun,
): Promise<ThreadHeadObject> {
  const { dueEpoch = 0 } = thread;
  const run: HeadRun = { ...paused, dueMarker: dueEpoch };
  const marker = dueMarkerOf(store, run.runId, run);
  if (marker === undefined) return thread;
  await writeMarker(marker);
  return storePausedRun(revokeDueMarkers(thread, dueEpoch), run);
}

/** Whether a writer may still use a marker of this epoch. */
export function isPendingDueMarker({ dueEpoch = 0 }: ThreadHeadObject, epoch: number): boolean {
  return epoch >= dueEpoch;
}

/** Returns a head after which no writer can use a marker of this pending epoch. */
export function revokeDueMarkers(thread: ThreadHeadObject, epoch: number): ThreadHeadObject {
  return { ...thread, dueEpoch: epoch + 1 };
}
