/** Lists the options of each operation of the runs API. A new field of a request does not compile until it has an entry. */

import type { OptionNames } from "../../errors.ts";
import type { SignalRequest } from "../request/signal-request.ts";
import type { ListChildrenRequest } from "./child-runs-api.ts";
import type { ModelCallRequest } from "./model-call.ts";
import type { OperationName } from "./operations.ts";
import type { ConfirmedRepairOptions, RepairOptions } from "./repair-api.ts";
import type { RetryOptions } from "./retry-api.ts";
import type { GetLogRequest } from "./run-log-api.ts";
import type { RunStatsRequest } from "./run-stats-api.ts";
import type { ListTasksRequest } from "./run-tasks-api.ts";
import type * as Runs from "./runs-api.ts";
import type { ThreadListingRequest } from "./thread-listing.ts";
import type * as Data from "./thread-search-and-store-api.ts";
import type { TimelineRequest } from "./timeline-and-graph-api.ts";

/** An `internal` option is accepted, but no error suggests it. */
export type OptionTable = Readonly<Record<string, true | "internal">>;

function optionsOf<Request>(table: { readonly [Name in keyof Required<Request>]: true | "internal" }): OptionTable {
  return table as OptionTable;
}

const internal = "internal";
const reader = { readerRegion: internal } as const;
const paging = { after: true, limit: true } as const;
const delivery = { events: true, output: true, mergeTokens: true } as const;
// biome-ignore format: the lists of names are easier to compare in rows.
const newRun = {
  graph: true, threadId: true, runId: true, version: true, context: true, settings: true, metadata: true, whenBusy: true, timeout: true,
  deadlineMs: true, maxSteps: true, maxAttempts: true, key: true, priority: true, webhook: true, ...delivery,
} as const;
const wait = { output: true, onDisconnect: true, encoded: true, until: internal } as const;
// biome-ignore format: as above.
const search = {
  graph: true, statuses: true, tenant: true, threadId: true, metadata: true, metadataText: true, sinceMs: true, untilMs: true,
  excludeChildren: true, ...paging, ...reader,
} as const;
// biome-ignore format: as above.
const itemScope = {
  tenant: true, user: true, zone: true, context: true, accepts: true, refreshTtl: true, mayAccept: internal, protectsShared: internal, ...reader,
} as const;
const item = { namespace: true, key: true, ...itemScope } as const;
const retry = optionsOf<RetryOptions>({ from: true, siblings: true, confirm: true, afterCleanup: true });
const repair = { action: true, afterCleanup: true, siblings: true, repeatUnknown: true } as const;
const thread = optionsOf<Data.ThreadRequest>({ threadId: true, ...reader });
/** A server names the credentials that sent a run or an answer. */
type Attributed = { readonly subject?: string };

/** IDs that a method takes as parameters of their own are not listed. */
// biome-ignore format: as above.
export const operationOptions: Readonly<Record<OperationName, OptionTable>> = {
  submit: optionsOf<Runs.SubmitRequest & Attributed>({
    ...newRun, input: true, checkpointId: true, startAt: true, delayMs: true, signal: true, encoded: true, subject: internal,
    hasGeneratedId: internal,
  }),
  resume: optionsOf<Runs.ResumeRequest & Attributed>({ ...newRun, answer: true, encoded: true, isEndUser: internal, subject: internal }),
  updateState: optionsOf<Runs.UpdateStateRequest>({ ...newRun, values: true, asNode: true, checkpointId: true }),
  fork: optionsOf<Runs.ForkRequest>({ threadId: true, checkpointId: true, keepProgress: true, newThreadId: true }),
  signal: optionsOf<SignalRequest>({
    threadId: true, runId: true, name: true, payload: true, encoded: true, idempotencyKey: true, context: true,
  }),
  get: optionsOf<Runs.GetOptions>({ signal: true }),
  // One object of options may serve both `wait` and `join`.
  wait: optionsOf<Runs.JoinOptions>({ ...wait, events: internal, mergeTokens: internal, after: internal, awaited: internal, upToSeq: internal }),
  join: optionsOf<Runs.JoinOptions>({ ...wait, ...delivery, after: true, awaited: true, upToSeq: internal }),
  cancel: {},
  retry,
  retryFrom: retry,
  previewRetry: retry,
  previewRepair: optionsOf<RepairOptions>(repair),
  repair: optionsOf<ConfirmedRepairOptions>({ ...repair, confirm: true, successors: true }),
  move: optionsOf<Runs.MoveOptions>({ version: true }),
  releasePermit: {},
  getState: optionsOf<Runs.StateRequest>({ threadId: true, checkpointId: true, ns: true }),
  getHistory: optionsOf<Runs.HistoryRequest>({ threadId: true, before: true, limit: true, ns: true }),
  list: optionsOf<Runs.ListRunsRequest>({ statuses: true, threadId: true, graph: true, caller: true, user: true, tenant: true, ...paging }),
  threads: optionsOf<Runs.ThreadsRequest>({ tenant: true, ...paging }),
  workers: {},
  // A caller may put back a schedule that it has listed.
  putSchedule: optionsOf<Runs.ScheduleView>({
    scheduleId: true, cron: true, timeZone: true, atMs: true, overlap: true, run: true, untilMs: internal, isCancelled: internal,
    nextMs: internal, lastRunId: internal, manualRuns: internal, problem: internal, skippedMs: internal, isPaused: internal,
    isDeclared: internal, declared: internal, app: internal,
  }),
  deleteSchedule: {},
  pauseSchedule: {},
  resumeSchedule: {},
  runSchedule: optionsOf<Runs.RunScheduleOptions>({ idempotencyKey: true, signal: true }),
  schedules: optionsOf<Runs.ScheduleHints>({ tenant: true, threadId: true, scheduleId: true, omitInput: true }),
  searchRuns: optionsOf<Data.SearchRunsRequest>({
    ...search, user: true, waitingFor: true, endedSinceMs: true, endedUntilMs: true, errorGroup: true, holdsLine: true, waitsInLine: true,
  }),
  getStats: optionsOf<RunStatsRequest>({ graph: true, tenant: true, sinceMs: true, untilMs: true, intervals: true, ...reader }),
  searchThreads: optionsOf<ThreadListingRequest>({ ...search, inbox: true, listing: internal, terms: internal }),
  createThread: optionsOf<Data.CreateThreadRequest>({ threadId: true, metadata: true, ifExists: true, context: true, ...reader }),
  getThread: thread,
  patchThread: optionsOf<Data.PatchThreadRequest>({ threadId: true, metadata: true, ...reader }),
  deleteThread: thread,
  getItem: optionsOf<Data.ItemRequest>(item),
  putItem: optionsOf<Data.PutItemRequest>({
    ...item, value: true, ttlMs: true, ifUpdatedAtMs: true, embedding: true, extraEmbeddings: true, keepEmbedding: true, reembed: true,
    embeddedFields: internal,
  }),
  deleteItem: optionsOf<Data.ItemRequest>(item),
  searchItems: optionsOf<Data.SearchItemsRequest>({
    prefix: true, filter: true, embedding: true, limit: true, offset: true, embedder: internal, ...itemScope,
  }),
  listNamespaces: optionsOf<Data.ListNamespacesRequest>({ prefix: true, suffix: true, maxDepth: true, limit: true, offset: true, ...itemScope }),
  getTimeline: optionsOf<TimelineRequest>({ runId: true, after: true, ...reader }),
  getModelCall: optionsOf<ModelCallRequest>({ runId: true, callId: true, ...reader }),
  listTasks: optionsOf<ListTasksRequest>({ runId: true, waits: true, latest: true, search: true, omitInternal: true, ...paging, ...reader }),
  getLog: optionsOf<GetLogRequest>({ runId: true, after: true, follow: true, ...reader }),
  listChildren: optionsOf<ListChildrenRequest>({ runId: true, submitted: true, cancelled: true, statuses: true, ...paging, ...reader }),
  listGraphs: {},
  getPermissions: {},
};

/** A response that callers pass on to name what it describes, as in `getThread(run)`. */
interface ReusedResponse {
  /** Fields that it always has, and that no request has together. */
  readonly marks: readonly string[];
  readonly fields: Readonly<Record<string, true>>;
}

// biome-ignore format: as above.
export const reusedResponses: readonly ReusedResponse[] = [
  {
    marks: ["runId", "status", "attempt"],
    fields: {
      runId: true, threadId: true, graph: true, status: true, attempt: true, active: true, cancelRequested: true, createdAtMs: true,
      endedAtMs: true, caller: true, user: true, metadata: true, correlationId: true, workerId: true, checkpointId: true, error: true,
      history: true, waiting: true, rejection: true, superseded: true, notice: true, after: true, isAnswerPending: true, parentRunId: true,
      submittedBy: true, tenant: true, answer: true, unhandledSignals: true, replacedBy: true, resumeKey: true, repairResult: true,
      usage: true,
    } satisfies OptionNames<Runs.RunView>,
  },
  {
    marks: ["threadId", "status", "updatedAtMs"],
    fields: {
      threadId: true, status: true, metadata: true, createdAtMs: true, updatedAtMs: true, graph: true, lastRunId: true,
    } satisfies OptionNames<Data.ThreadView>,
  },
  {
    marks: ["threadId", "step", "source"],
    fields: {
      threadId: true, checkpointId: true, parentId: true, runId: true, originalRunId: true, step: true, source: true, createdAtMs: true,
      values: true, next: true, interrupts: true, tasks: true, ns: true,
    } satisfies OptionNames<Runs.ThreadState>,
  },
  {
    marks: ["namespace", "key", "updatedAtMs"],
    fields: {
      namespace: true, key: true, value: true, createdAtMs: true, updatedAtMs: true, expiresAtMs: true, score: true,
    } satisfies OptionNames<Data.StoreItem>,
  },
];
