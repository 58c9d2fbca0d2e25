/** Replaces a run record in any status (P37). Its markers and any new spec are written before the head, which is the commit point. */

import { isTerminal, type RunRecord, type RunState } from "../../../src/run/run-record.ts";
import type { RunChange, RunRevision } from "../../../src/run/store/wait-store-interface.ts";
import { holderOf, planRunChange } from "../../../src/storage/checkpoint/plan-run-change.ts";
import type { HeadRun } from "../format/log-entries.ts";
import { placeRun, toRunView } from "../head/head-changes.ts";
import type { StoreContext } from "../store-context.ts";
import { storeWithDueMarker } from "./due-markers.ts";
import {
  createMarkerWriter,
  deleteDueMarker,
  deleteUnusedMarkers,
  type MarkerWriter,
  markBeforeUpdate,
} from "./run-markers.ts";
import { locateRun, toRecord } from "./runs.ts";

export async function replaceRun(
  store: StoreContext,
  expected: RunRevision,
  change: RunChange,
): Promise<RunRecord | undefined> {
  const { runId, threadId } = expected.spec;
  const writeMarker = createMarkerWriter(store);
  const specId = change.spec && store.ids.next();
  const replaced = await store.heads.change(threadId, async (thread) => {
    const before = thread && (await locateRun(store, thread, runId));
    const isCurrent = before?.state.revision === expected.state.revision;
    const effect = thread && isCurrent && planRunChange(before.state, holderOf(thread.activeRun, runId), change);
    if (!effect) return { thread, result: undefined };
    const spec = change.spec ?? (await store.runObjects.specOf(runId, before));
    if (!spec || (specId && !(await store.runObjects.addSpec(before, specId, spec))))
      return { thread, result: undefined };
    const run: HeadRun = {
      ...(await markRun(store, writeMarker, before, { ...change.state, lease: before.state.lease })),
      from: spec.fromCheckpointId,
      specId: specId ?? before.specId,
    };
    const next = await storeWithDueMarker(store, writeMarker, placeRun(thread, run, effect), run);
    const record = toRecord({ ...spec, input: new Uint8Array() }, toRunView(next, run));
    return { thread: next, result: { before, run, record } };
  });
  if (!replaced) return undefined;
  const { before, run, record } = replaced;
  if (isTerminal(before.state.status)) deleteDueMarker(store, before);
  else deleteUnusedMarkers(store, runId, run, before);
  store.dueTimes.announce(run.state.pause?.dueMs);
  return record;
}

/** Writes the markers that the run needs if `state` is unfinished, and returns the run in that state. */
async function markRun(
  store: StoreContext,
  writeMarker: MarkerWriter,
  before: HeadRun,
  state: RunState,
): Promise<HeadRun> {
  let run: HeadRun = { ...before, dueMarker: undefined };
  if (isTerminal(state.status)) return { ...run, state };
  if (isTerminal(before.state.status)) {
    run = { ...run, liveMarker: undefined, wokenRevision: state.revision };
    await writeMarker(store.keys.liveRun(run.runId, run.token, state.revision));
  }
  return { ...run, state, ...(await markBeforeUpdate(store, run.runId, run, state)) };
}
