/** Makes a paused run due, or reopens one that has ended (P37). */

import { dueState } from "../../../src/run/lifecycle/pause-transitions.ts";
import type { RunRecord } from "../../../src/run/run-record.ts";
import type { HeadRun } from "../format/log-entries.ts";
import type { StoreContext } from "../store-context.ts";
import { storeWithDueMarker } from "./due-markers.ts";
import { createMarkerWriter, deleteDueMarker } from "./run-markers.ts";
import { locateRun } from "./runs.ts";

export async function makeDue(store: StoreContext, { spec, state }: RunRecord, cancel: boolean): Promise<boolean> {
  const writeMarker = createMarkerWriter(store);
  const before = await store.heads.change<HeadRun | undefined>(spec.threadId, async (thread) => {
    const run = thread && (await locateRun(store, thread, spec.runId));
    const next = run?.state.revision === state.revision && dueState({ spec, state: run.state }, cancel);
    if (!thread || !run || !next) return { thread, result: undefined };
    return { thread: await storeWithDueMarker(store, writeMarker, thread, { ...run, state: next }), result: run };
  });
  if (before) afterMakingDue(store, before);
  return before !== undefined;
}

/** Call this once the head says that the run is due at once. `before` is the run as it was. */
export function afterMakingDue(store: StoreContext, before: HeadRun): void {
  deleteDueMarker(store, before);
  store.dueTimes.announce(0);
}
