/** Lists runs. LIST results are only hints, so each one is verified by a read. */

import { isTerminal, type RunRecord, type RunStatus, terminalStatuses } from "../../../src/run/run-record.ts";
import { isInLine, skipsLines } from "../../../src/run/store/in-line.ts";
import type { RunQuery } from "../../../src/run/store/run-store-interface.ts";
import { compareCodePoints, pageOf } from "../../../src/storage/checkpoint/code-point-order.ts";
import type { ListedObject } from "../connection/bucket-client.ts";
import type { ThreadHeadObject } from "../format/thread-head-object.ts";
import { findRunView, toRunView } from "../head/head-changes.ts";
import { retryIfRewritten } from "../history/history-reader.ts";
import type { StoreContext } from "../store-context.ts";
import { findRun, toRecord, withSpec } from "./runs.ts";
import { listAndLoad, maxConcurrentReads } from "./scan-prefix.ts";

export async function listRuns(store: StoreContext, query: RunQuery): Promise<readonly RunRecord[]> {
  if (query.statuses?.length === 0) return [];
  if (query.threadId !== undefined) return runsOfThread(store, query.threadId, query);
  const onlyLive = query.statuses?.every((status) => !terminalStatuses.has(status)) ?? false;
  if (!onlyLive) return allRuns(store, query);
  const live = await markedRuns(store, store.keys.live, query);
  if (skipsLines(query)) return live;
  // A run keeps its `inline/` marker until it ends, so a run that enters or leaves a line between the two listings is not missed.
  const inLine = await markedRuns(store, store.keys.inLine, query);
  const byId = new Map([...live, ...inLine].map((record) => [record.spec.runId, record]));
  return pageOf(byId.keys(), "", query.limit).map((runId) => byId.get(runId)!);
}

async function markedRuns(store: StoreContext, prefix: string, query: RunQuery): Promise<RunRecord[]> {
  const { keys, runObjects } = store;
  const heads = new Map<string, Promise<ThreadHeadObject | undefined>>();
  const load = async ({ key: mark }: ListedObject): Promise<RunRecord | undefined> => {
    const { key, token, revision } = keys.parseMarker(prefix, mark);
    if (!(await runObjects.mayBeOnThread(key, query.threadPrefix))) return undefined;
    const runObject = await runObjects.readAt(key, token);
    if (runObject?.token === token && runObject.gone) store.runInBackground(() => store.client.delete([mark]));
    // The marker belongs to an admission that did not obtain the run ID, or to a deleted run.
    if (runObject?.token !== token || runObject.gone) return undefined;
    const { threadId, runId } = runObject.spec;
    const reading = heads.get(threadId) ?? store.heads.read(threadId);
    heads.set(threadId, reading);
    const thread = await reading;
    const view = thread?.life === runObject.life ? findRunView(thread, runId, token) : undefined;
    const state = view?.state ?? (await runObjects.readAt(key))?.end?.state;
    const hasEnded = state !== undefined && isTerminal(state.status);
    const isUnlisted = prefix === keys.live && view?.liveMarker === null && isInLine(view.state);
    // An unknown run may be in the middle of admission, and a marker of a later revision belongs to a write in progress.
    if (state && (hasEnded || isUnlisted) && revision <= state.revision)
      store.runInBackground(() => store.client.delete([mark]));
    return view && !hasEnded && !isUnlisted ? await withSpec(store, runObject, view) : undefined;
  };
  const start = query.after === undefined ? undefined : keys.markerAfter(prefix, query.after);
  return collectRuns(store, prefix, start, query, load);
}

async function allRuns(store: StoreContext, query: RunQuery): Promise<RunRecord[]> {
  const { keys, runObjects } = store;
  const load = async ({ key }: ListedObject): Promise<RunRecord | undefined> => {
    if (!(await runObjects.mayBeOnThread(key, query.threadPrefix))) return undefined;
    const runObject = await runObjects.readAt(key);
    return runObject && !runObject.gone ? findRun(store, runObject.spec.runId) : undefined;
  };
  return collectRuns(store, keys.runs, query.after === undefined ? undefined : keys.run(query.after), query, load);
}

async function collectRuns(
  store: StoreContext,
  prefix: string,
  start: string | undefined,
  query: RunQuery,
  load: (listed: ListedObject) => Promise<RunRecord | undefined>,
): Promise<RunRecord[]> {
  const found: RunRecord[] = [];
  const end = query.before && prefix + store.keys.run(query.before).slice(store.keys.runs.length);
  const loadInRange = async (listed: ListedObject) => (end && listed.key >= end ? "end" : await load(listed));
  for await (const record of listAndLoad<RunRecord | "end">(store, prefix, start, loadInRange)) {
    if (record === "end") break;
    // Skip duplicates, because a failed admission can leave a second marker for a run.
    if (!matches(record, query) || found.at(-1)?.spec.runId === record.spec.runId) continue;
    found.push(record);
    if (found.length === query.limit) break;
  }
  return found;
}

async function runsOfThread(store: StoreContext, threadId: string, query: RunQuery): Promise<RunRecord[]> {
  const candidates = await retryIfRewritten(threadId, async () => {
    const thread = await store.heads.read(threadId);
    if (!thread) return [];
    const isInLog = (status: RunStatus) => (status === "interrupted" ? !query.skipReleased : isTerminal(status));
    const withEnded = query.statuses?.some(isInLog) ?? true;
    const runs = withEnded ? await store.reader.runs(thread) : thread.runs;
    return runs.map((run) => ({ runId: run.runId, view: toRunView(thread, run) }));
  });
  const wanted = candidates
    .filter(({ runId, view: { state } }) => matches({ spec: { runId }, state }, query))
    .sort((a, b) => compareCodePoints(a.runId, b.runId));
  const found: RunRecord[] = [];
  // Refill the page if runs were deleted concurrently, because callers treat a short page as the last.
  while (wanted.length > 0 && found.length < query.limit) {
    const group = wanted.splice(0, Math.min(maxConcurrentReads, query.limit - found.length));
    const specs = await Promise.all(group.map(({ runId, view }) => store.runObjects.specOf(runId, view)));
    for (const [at, spec] of specs.entries()) if (spec) found.push(toRecord(spec, group[at]!.view));
  }
  return found;
}

type Matched = Pick<RunRecord, "state"> & { readonly spec: Pick<RunRecord["spec"], "runId"> };

function matches({ spec, state }: Matched, query: RunQuery): boolean {
  if (query.statuses && !query.statuses.includes(state.status)) return false;
  if (query.coordinator !== undefined && state.coordinator !== query.coordinator) return false;
  if (query.notCoordinator !== undefined && state.coordinator === query.notCoordinator) return false;
  return query.after === undefined || compareCodePoints(spec.runId, query.after) > 0;
}
