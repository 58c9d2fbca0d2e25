/** Wakes the runs that are due (P37). It lists their markers, and checks each one against its thread's head. */

import { AgentmaticError } from "../../../src/errors.ts";
import { isClaimable, wokenState } from "../../../src/run/lifecycle/pause-transitions.ts";
import type { RunSpec } from "../../../src/run/run-record.ts";
import type { WakeRequest, Woken, WokenRun } from "../../../src/run/store/wait-store-interface.ts";
import { type ListedObject, maxListKeys } from "../connection/bucket-client.ts";
import type { HeadRun } from "../format/log-entries.ts";
import type { ThreadHeadObject } from "../format/thread-head-object.ts";
import { activateRun, claimRun, toRunView } from "../head/head-changes.ts";
import type { HeadChangeResult } from "../head/head-store.ts";
import type { DueMarkerKey } from "../keys.ts";
import type { RunObject } from "../run-object-store.ts";
import type { StoreContext } from "../store-context.ts";
import { isPendingDueMarker, revokeDueMarkers } from "./due-markers.ts";
import { createMarkerWriter, dueMarkerOf } from "./run-markers.ts";
import { locateRun, toRecord } from "./runs.ts";
import { maxConcurrentReads } from "./scan-prefix.ts";

/** An unused marker of this age is taken to belong to a writer that has crashed. A wrong guess only costs that writer a retry. */
export const abandonedMarkerMs = 10_000;

type DueMarker = ListedObject & DueMarkerKey;

/** A marker is `waiting` while its run's thread is busy or its writer has not written the head. */
type Visit = WokenRun | "obsolete" | "waiting";

export async function wake(store: StoreContext, request: WakeRequest): Promise<Woken> {
  const runs: WokenRun[] = [];
  const failures: unknown[] = [];
  let nextDueMs = Number.POSITIVE_INFINITY;
  const markers = listDueMarkers(store, request);
  let next = await markers.next();
  const isWanted = ({ dueMs }: DueMarker) => dueMs <= request.nowMs && runs.length < request.limit;
  while (!next.done && isWanted(next.value)) {
    const group: DueMarker[] = [];
    const size = Math.min(maxConcurrentReads, request.limit - runs.length);
    for (; !next.done && isWanted(next.value) && group.length < size; next = await markers.next())
      group.push(next.value);
    for (const [index, visit] of (await visitGroup(store, request, group, failures)).entries()) {
      if (visit === "waiting") nextDueMs = Math.min(nextDueMs, group[index]!.dueMs);
      else if (visit !== "obsolete") runs.push(visit);
    }
  }
  if (failures.length > 0) {
    // One unreadable thread must not keep the other runs from their coordinator.
    if (runs.length === 0) throw failures[0];
    const { code, message } = AgentmaticError.from(failures[0]);
    const fields = { count: failures.length, code, error: message };
    store.ports.logger.log("warn", "Could not wake some due runs. They will be retried or recovered.", fields);
  }
  return { runs, nextDueMs: next.done ? nextDueMs : Math.min(nextDueMs, next.value.dueMs) };
}

/** Yields the scope's markers, earliest first. The first page is short, because most polls find nothing due. */
async function* listDueMarkers(store: StoreContext, { scope, limit }: WakeRequest): AsyncGenerator<DueMarker, void> {
  const prefix = store.keys.due(scope);
  let after: string | undefined;
  for (let size = Math.min(limit + 1, maxListKeys); ; size = maxListKeys) {
    const page = await store.client.list(prefix, size, after);
    for (const listed of page) yield { ...listed, ...store.keys.parseDueMarker(prefix, listed.key) };
    if (page.length < size) return;
    after = page.at(-1)!.key;
  }
}

/** Visits the markers concurrently, and deletes those that have served. A visit that fails is added to `failures`. */
async function visitGroup(
  store: StoreContext,
  request: WakeRequest,
  group: readonly DueMarker[],
  failures: unknown[],
): Promise<Visit[]> {
  // With all specs at hand, the changes of one thread's head are queued in the order of their due times.
  const runObjects = await Promise.allSettled(group.map(({ runKey, token }) => store.runObjects.readAt(runKey, token)));
  const visits = await Promise.all(
    group.map(async (marker, index): Promise<Visit> => {
      try {
        const read = runObjects[index]!;
        if (read.status === "rejected") throw read.reason;
        if (read.value?.token !== marker.token || read.value.gone) return "obsolete";
        return await visitMarker(store, request, marker, read.value);
      } catch (thrown) {
        failures.push(thrown);
        return "waiting";
      }
    }),
  );
  const served = group.filter((_, index) => visits[index] !== "waiting").map(({ key }) => key);
  // If this fails, the next call finds the markers obsolete.
  await store.client.delete(served).catch(() => {});
  return visits;
}

function visitMarker(store: StoreContext, request: WakeRequest, marker: DueMarker, known: RunObject): Promise<Visit> {
  const { runId, threadId } = known.spec;
  const writeMarker = createMarkerWriter(store);
  return store.heads.change<Visit>(threadId, async (thread) => {
    const run = thread && (await locateRun(store, thread, runId));
    if (!thread || run?.token !== marker.token) return { thread, result: "obsolete" };
    if (dueMarkerOf(store, runId, run) !== marker.key) {
      if (!isPendingDueMarker(thread, marker.epoch)) return { thread, result: "obsolete" };
      if (request.nowMs - marker.modifiedMs < abandonedMarkerMs) return { thread, result: "waiting" };
      return { thread: revokeDueMarkers(thread, marker.epoch), result: "obsolete" };
    }
    if ((thread.activeRun ?? runId) !== runId) return { thread, result: "waiting" };
    const spec = await store.runObjects.specOf(runId, run, known);
    if (!spec) return { thread, result: "obsolete" };
    const state = wokenState(run.state, request.coordinator, request.nowMs);
    await writeMarker(store.keys.liveRun(runId, run.token, state.revision));
    const from = spec.fromCheckpointId === undefined ? {} : { from: spec.fromCheckpointId };
    const woken: HeadRun = {
      runId,
      token: run.token,
      specId: run.specId,
      ticket: run.ticket,
      ...from,
      state,
      wokenRevision: state.revision,
    };
    const claimer = request.claimer && isClaimable(run.state, request.claimer.names) ? request.claimer : undefined;
    return startAttempt(activateRun(thread, woken), woken, spec, claimer);
  });
}

/** Claims the woken run in the same write, if there is a claimer. */
function startAttempt(
  thread: ThreadHeadObject,
  run: HeadRun,
  spec: RunSpec,
  claimer: WakeRequest["claimer"],
): HeadChangeResult<WokenRun> {
  if (!claimer)
    return { thread, result: { record: toRecord({ ...spec, input: new Uint8Array() }, toRunView(thread, run)) } };
  const { threadId, runId } = spec;
  const claimed = claimRun({ ...claimer, threadId, runId, attempt: run.state.attempt })(thread);
  const { view, ...claim } = claimed.result;
  return { thread: claimed.thread, result: { record: toRecord(spec, view), claim } };
}
