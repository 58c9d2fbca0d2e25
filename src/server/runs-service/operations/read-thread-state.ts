/**
 * Reads a thread's state and history. Every runtime stores ordinary checkpoints on the run's thread. For LangGraph.js
 * checkpoints that no worker has published there, the read continues in the companion thread.
 */

import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import type { HistoryRequest, StateRequest, ThreadState } from "../../../run/api/runs-api.ts";
import { isWriter, requestIdOf } from "../../../run/former-records.ts";
import { zoneOf } from "../../../run/ids.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import { toJson } from "../../../storage/checkpoint/codec/to-lossy-json.ts";
import { interruptsIn } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { isPublished, readPublishedDetails } from "../../../storage/checkpoint/format/hosted-graph-checkpoint-copy.ts";
import {
  type CompanionToRead,
  findCompanionToRead,
  isLangGraphCheckpoint,
} from "../../../storage/checkpoint/langgraph/companion-thread.ts";
import { encodeNamespace } from "../../../storage/checkpoint/langgraph/namespace-encoding.ts";
import type { Saver, StoredCheckpoint } from "../../../storage/checkpoint/saver.ts";
import { withOpenQuestions } from "../../../storage/waits/resumes/open-questions.ts";
import { readThreadRuns } from "../../../storage/waits/thread-runs/read-current-run.ts";
import {
  addOriginalDetails,
  addWrapperState,
  companionThreadState,
  publishedThreadState,
} from "../langgraph-checkpoint-views.ts";
import { threadState } from "../response-views.ts";
import { decodeHistoryPage } from "./decode-history-page.ts";

type Store = Pick<CoordinatorCore, "saver" | "enforcer">;

interface Companion extends CompanionToRead {
  readonly ns: string;
}

/** Returns undefined if there is no such checkpoint. The caller must have checked the thread's residency rule. */
export async function readThreadState(store: Store, request: StateRequest): Promise<ThreadState | undefined> {
  const state = await readStoredState(store, request);
  return state && request.checkpointId === undefined
    ? await withOpenQuestions(store.saver, request.threadId, state)
    : state;
}

/** A checkpoint of a release before 0.9 may name a former record. This names its run, and keeps a resume's ID for the LangGraph API. */
export async function withRunIds(saver: Saver, states: readonly ThreadState[]): Promise<ThreadState[]> {
  const runIds = new Map([["", ""]]);
  let threadRuns: readonly RunRecord[] | undefined;
  const findRunId = async ({ runId, threadId }: ThreadState, requestId: string) => {
    // A copied checkpoint can name a run of another zone.
    if (zoneOf(runId) !== zoneOf(threadId) || (await findWriter(saver, requestId))) return requestId;
    threadRuns ??= await readThreadRuns(saver, threadId);
    return threadRuns.find((run) => isWriter(run, runId))?.spec.runId ?? requestId;
  };
  const named: ThreadState[] = [];
  for (const state of states) {
    const requestId = requestIdOf(state.runId);
    const runId = runIds.get(requestId) ?? (await findRunId(state, requestId));
    runIds.set(requestId, runId);
    named.push({ ...(runId !== requestId && { originalRunId: requestId }), ...state, runId });
  }
  return named;
}

/** An unreadable record counts as a missing one, so that it does not hide checkpoints that are intact. */
async function findWriter(saver: Saver, recordId: string): ReturnType<Saver["getRun"]> {
  try {
    return await saver.getRun(recordId, { omitInput: true });
  } catch (thrown) {
    if (isUnreadable(thrown)) return undefined;
    throw thrown;
  }
}

async function readStoredState(
  store: Store,
  { threadId, checkpointId, ns = "" }: StateRequest,
): Promise<ThreadState | undefined> {
  const { saver } = store;
  const isHistorical = checkpointId !== undefined;
  const stored = await saver.get(threadId, ns, checkpointId);
  if (stored && !isLangGraphCheckpoint(stored.checkpoint))
    return addQuestionDetails(threadState(stored, isHistorical), stored);
  const companion = await findCompanion(store, threadId, ns, isHistorical ? undefined : stored);
  if (!companion) return stored && toThreadState(threadId, stored, isHistorical);
  if (stored && (isHistorical || companion.isPublished)) {
    return await linkSubgraphs(store, companion, await readPublishedState(store, companion, stored, isHistorical));
  }
  const original = await saver.get(companion.threadId, companion.ns, checkpointId);
  if (!original) return undefined;
  const state = await linkSubgraphs(store, companion, companionThreadState(threadId, original, isHistorical));
  return stored && !isPublished(stored.checkpoint) ? addWrapperState(state, stored) : state;
}

/** Reads the original only if it can add something, which it cannot for the checkpoint at which a run has just ended. */
async function readPublishedState(
  { saver }: Store,
  companion: Companion,
  stored: StoredCheckpoint,
  isHistorical: boolean,
): Promise<ThreadState> {
  const { threadId, checkpointId } = stored.checkpoint;
  const state = toThreadState(threadId, stored, isHistorical);
  const lacksResults = isHistorical && checkpointId !== companion.latestCheckpointId && state.next.length > 0;
  if (!lacksResults && !readPublishedDetails(stored.checkpoint)?.adopted) return state;
  const original = await saver.get(companion.threadId, companion.ns, checkpointId);
  return original ? addOriginalDetails(state, original) : state;
}

/** Adds what is stored beside each question: the schema of its answer, or the defaults of the tool that it asks about. */
function addQuestionDetails(state: ThreadState, { writes }: StoredCheckpoint): ThreadState {
  const raised = interruptsIn(writes);
  const byId = new Map(raised.map((interrupt) => [interrupt.id, interrupt]));
  const interrupts = state.interrupts.map((interrupt) => {
    const { inputWithDefaults, responseSchema } = byId.get(interrupt.id) ?? {};
    return {
      ...interrupt,
      ...(inputWithDefaults !== undefined && { inputWithDefaults: toJson(inputWithDefaults) }),
      ...(responseSchema && { responseSchema: toJson(responseSchema) }),
    };
  });
  return { ...state, interrupts };
}

/** Lists checkpoints, newest first. The caller must have checked the thread's residency rule. */
export async function readThreadHistory(
  store: Store,
  request: HistoryRequest & { readonly limit: number },
): Promise<ThreadState[]> {
  const { threadId, before, ns = "", limit } = request;
  const query = { limit, ...(before === undefined ? {} : { before }) };
  const page = await store.saver.list({ ...query, threadId, ns });
  const isNative = page[0] && !isLangGraphCheckpoint(page[0].checkpoint);
  const companion = isNative
    ? undefined
    : await findCompanion(store, threadId, ns, before === undefined ? page[0] : undefined);
  const decode = (stored: StoredCheckpoint) => toThreadState(threadId, stored, true);
  if (!companion) return decodeHistoryPage(page, decode);
  // Only the companion thread is sure to have every checkpoint, so it determines the page.
  const published = new Map(page.map((stored) => [stored.checkpoint.checkpointId, stored]));
  const originals = await store.saver.list({ ...query, threadId: companion.threadId, ns: companion.ns });
  return decodeHistoryPage(originals, (original) => {
    const copy = published.get(original.checkpoint.checkpointId);
    return copy ? addOriginalDetails(decode(copy), original) : decode(original);
  });
}

function toThreadState(threadId: string, stored: StoredCheckpoint, isHistorical: boolean): ThreadState {
  if (stored.checkpoint.threadId !== threadId) return companionThreadState(threadId, stored, isHistorical);
  return isPublished(stored.checkpoint)
    ? publishedThreadState(stored, isHistorical)
    : threadState(stored, isHistorical);
}

/** `known` is the thread's latest checkpoint, if the caller has read it. */
async function findCompanion(
  store: Store,
  runThreadId: string,
  ns: string,
  known: StoredCheckpoint | undefined,
): Promise<Companion | undefined> {
  const companion = await findCompanionToRead(store.saver, runThreadId, known?.checkpoint);
  if (!companion) return undefined;
  await store.enforcer.checkThread(companion.threadId);
  return { ...companion, ns: ns && ((await findNamespace(store, companion.threadId, ns)) ?? encodeNamespace(ns)) };
}

/** Returns a subgraph's stored namespace. One with `checkpointer: true` omits the task IDs from it. */
async function findNamespace({ saver }: Store, threadId: string, ns: string): Promise<string | undefined> {
  for (const candidate of [ns, ns.replace(/:[^|]*/g, "")].map(encodeNamespace)) {
    if (await saver.get(threadId, candidate)) return candidate;
  }
  return undefined;
}

/** Finds the subgraphs of interrupted tasks in the store, which also covers those that a node calls without declaring. */
async function linkSubgraphs(store: Store, companion: Companion, state: ThreadState): Promise<ThreadState> {
  const tasks = [];
  for (const task of state.tasks ?? []) {
    const ns = `${state.ns && `${state.ns}|`}${task.name}:${task.id}`;
    const isSubgraph = !task.ns && task.interrupts.length > 0 && (await findNamespace(store, companion.threadId, ns));
    tasks.push(isSubgraph ? { ...task, ns } : task);
  }
  return { ...state, tasks };
}
