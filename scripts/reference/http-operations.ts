/** Describes the routes of `createRunsApp`. A test compares the routes and body fields with the real router. */
import { routeParameters } from "../../src/server/http/query-parameters.ts";
import type { Schema } from "./json-schemas.ts";

export interface HttpOperation {
  readonly route: `${"GET" | "POST" | "PUT" | "PATCH" | "DELETE"} /${string}`;
  readonly summary: string;
  readonly description?: string;
  /** The name of the request body's TypeScript type. */
  readonly body?: string;
  /** Members of that type that this route does not accept in the body. */
  readonly omit?: readonly string[];
  /** Default: 200. */
  readonly status?: number;
  /** The name of the response's type, or `[field, type]` for an object that wraps an array. */
  readonly response?: string | readonly [string, string];
  /** True if the route can respond with server-sent events. */
  readonly streams?: true;
}

const text = { type: "string" };
const list = { type: "array", items: text };

export const queryParameters: Readonly<Record<string, { description: string; schema: Schema; required?: true }>> = {
  after: { description: "Continues after this page cursor, thread ID or event ID.", schema: text },
  before: { description: "Only checkpoints before this one.", schema: text },
  caller: { description: "Only runs of this caller.", schema: text },
  checkpoint: { description: "A checkpoint ID. Default: the current checkpoint.", schema: text },
  events: { description: "Comma-separated event kinds. Default: `updates,messages,custom`.", schema: text },
  follow: { description: "Whether to wait up to 20 s for a new line. Default: false.", schema: { type: "boolean" } },
  format: {
    description: "`full` (default), or `compact` to merge and abbreviate tokens.",
    schema: { ...text, enum: ["full", "compact"] },
  },
  graph: { description: "Only runs of this graph.", schema: text },
  key: { description: "The item's key.", schema: text, required: true },
  limit: { description: "The page size.", schema: { type: "integer", minimum: 1 } },
  namespace: { description: "The item's namespace. Repeat it for each label.", schema: list, required: true },
  ns: { description: "A subgraph namespace. Default: the root graph.", schema: text },
  on_disconnect: {
    description: "`continue` (default) or `cancel` the run if the client disconnects.",
    schema: { ...text, enum: ["continue", "cancel"] },
  },
  output: {
    description: "Whether to send the final state. Default: true unless `format=compact`.",
    schema: { type: "boolean" },
  },
  status: { description: "Only runs with this status. Repeatable.", schema: list },
  tenant: {
    description: "The tenant of the item or listing. That of a token or of `contextOf` overrides it.",
    schema: text,
  },
  thread: { description: "Only runs of this thread.", schema: text },
  user: { description: "Only runs of this user, or this user's private items.", schema: text },
  zone: { description: "The item's residency zone. Required with several zones.", schema: text },
};

export function queryOf(route: HttpOperation["route"]): readonly string[] {
  return routeParameters[route.replace("{id}", ":id")] ?? [];
}

/** The operations by OpenAPI `operationId`. */
export const httpOperations: Readonly<Record<string, HttpOperation>> = {
  submitRun: {
    route: "POST /runs",
    summary: "Submit a run",
    description:
      "With `Accept: text/event-stream`, the response streams the run's events. Streaming and `webhook` also need `read`.",
    body: "SubmitRequest",
    status: 201,
    response: "RunView",
    streams: true,
  },
  listRuns: {
    route: "GET /runs",
    summary: "List runs",
    response: "RunsPage",
  },
  searchRuns: { route: "POST /runs/search", summary: "Search runs", body: "SearchRunsRequest", response: "RunsPage" },
  getStats: {
    route: "POST /runs/stats",
    summary: "Count runs by workflow",
    body: "RunStatsRequest",
    response: "RunStats",
  },
  getRun: { route: "GET /runs/{id}", summary: "Get a run's status", response: "RunView" },
  listChildren: {
    route: "GET /runs/{id}/children",
    summary: "List a run's children",
    description:
      "`status` is `unfinished`, `succeeded`, `failed` or `cancelled`. `submitted=true` lists the calls of `ctx.submit` instead, and `cancelled=true` the runs that an event has cancelled.",
    response: "ChildrenPage",
  },
  getLog: {
    route: "GET /runs/{id}/logs",
    summary: "Read a run's log",
    description: "`after` is the `cursor` of an earlier response.",
    response: "RunLog",
  },
  cancelRun: { route: "DELETE /runs/{id}", summary: "Cancel a run", response: "RunView" },
  waitForRun: {
    route: "GET /runs/{id}/result",
    summary: "Wait for a run's result",
    description: "After 30 s the status is fixed at 200, so check the body for `error`.",
    response: "RunResult",
  },
  streamRun: {
    route: "GET /runs/{id}/events",
    summary: "Stream a run's events",
    description: "`Last-Event-ID` overrides `after`. Resuming after the final event returns 204.",
    streams: true,
  },
  retryRun: {
    route: "POST /runs/{id}/retry",
    summary: "Continue a failed, cancelled or dead run",
    status: 201,
    response: "RunView",
  },
  retryRunFrom: {
    route: "POST /runs/{id}/retry-from",
    summary: "Retry a workflow from one of its tasks",
    description: "Send the request again only with the `confirm` of a preview.",
    body: "RetryFromOptions",
    status: 201,
    response: "RunView",
  },
  previewRetry: {
    route: "POST /runs/{id}/retry-preview",
    summary: "Show what a retry would discard",
    body: "RetryOptions",
    omit: ["afterCleanup"],
    response: "RetryPreview",
  },
  previewRepair: {
    route: "POST /runs/{id}/repair-preview",
    summary: "Show what a retry, restart or cancellation would do",
    body: "RepairOptions",
    response: "RepairPreview",
  },
  repairRun: {
    route: "POST /runs/{id}/repair",
    summary: "Retry, restart or cancel a run as previewed",
    description: "Repeating the request has no further effect, even if the run has failed again.",
    body: "ConfirmedRepairOptions",
    response: "RunView",
  },
  moveRun: {
    route: "POST /runs/{id}/move",
    summary: "Move a queued run to another graph version",
    body: "MoveOptions",
    response: "RunView",
  },
  releasePermit: {
    route: "POST /runs/{id}/release-permit",
    summary: "Free the concurrency permit of a paused or halted run",
    response: "RunView",
  },
  createThread: {
    route: "POST /threads",
    summary: "Create a thread",
    body: "CreateThreadRequest",
    status: 201,
    response: "ThreadView",
  },
  listThreads: {
    route: "GET /threads",
    summary: "List thread IDs",
    response: ["threads", "string"],
  },
  searchThreads: {
    route: "POST /threads/search",
    summary: "Search threads",
    body: "SearchThreadsRequest",
    response: "ThreadsPage",
  },
  getThread: { route: "GET /threads/{id}", summary: "Get a thread's status and metadata", response: "ThreadView" },
  patchThread: {
    route: "PATCH /threads/{id}",
    summary: "Update a thread's metadata",
    body: "PatchThreadRequest",
    omit: ["threadId"],
    response: "ThreadView",
  },
  deleteThread: { route: "DELETE /threads/{id}", summary: "Delete a thread", status: 204 },
  resumeThread: {
    route: "POST /threads/{id}/resume",
    summary: "Resume an interrupted thread",
    body: "ResumeRequest",
    omit: ["threadId"],
    status: 201,
    response: "RunView",
  },
  signalThread: {
    route: "POST /threads/{id}/signals",
    summary: "Send a signal",
    body: "SignalRequest",
    omit: ["threadId"],
    status: 202,
    response: "SignalReceipt",
  },
  getState: {
    route: "GET /threads/{id}/state",
    summary: "Get a thread's state",
    response: "ThreadState",
  },
  updateState: {
    route: "POST /threads/{id}/state",
    summary: "Update a thread's state",
    body: "UpdateStateRequest",
    omit: ["threadId", "events"],
    status: 201,
    response: "CheckpointRef",
  },
  getHistory: {
    route: "GET /threads/{id}/history",
    summary: "List checkpoints, newest first",
    response: ["states", "ThreadState"],
  },
  forkThread: {
    route: "POST /threads/{id}/fork",
    summary: "Create a thread from a checkpoint",
    body: "ForkRequest",
    omit: ["threadId"],
    status: 201,
    response: "CheckpointRef",
  },
  listSchedules: { route: "GET /schedules", summary: "List schedules", response: ["schedules", "ScheduleView"] },
  putSchedule: {
    route: "PUT /schedules/{id}",
    summary: "Create or replace a schedule",
    body: "ScheduleRequest",
    omit: ["scheduleId", "untilMs", "isCancelled"],
    response: "ScheduleView",
  },
  deleteSchedule: { route: "DELETE /schedules/{id}", summary: "Delete a schedule", status: 204 },
  pauseSchedule: { route: "POST /schedules/{id}/pause", summary: "Pause a schedule", status: 204 },
  resumeSchedule: { route: "POST /schedules/{id}/resume", summary: "Resume a paused schedule", status: 204 },
  runSchedule: {
    route: "POST /schedules/{id}/run",
    summary: "Start one run of a schedule now",
    description: "With `idempotencyKey` in a JSON body, a repeated request returns the same run.",
    response: "RunView",
  },
  getItem: { route: "GET /store/items", summary: "Get an item", response: "StoreItem" },
  putItem: {
    route: "PUT /store/items",
    summary: "Create or replace an item",
    body: "PutItemRequest",
    omit: ["refreshTtl"],
    status: 204,
  },
  deleteItem: { route: "DELETE /store/items", summary: "Delete an item", status: 204 },
  searchItems: {
    route: "POST /store/items/search",
    summary: "Search items",
    body: "SearchItemsRequest",
    omit: ["refreshTtl"],
    response: ["items", "StoreItem"],
  },
  listNamespaces: {
    route: "POST /store/namespaces",
    summary: "List namespaces",
    body: "ListNamespacesRequest",
    omit: ["refreshTtl"],
    response: ["namespaces", "string[]"],
  },
  listWorkers: { route: "GET /workers", summary: "List workers and the queue depth", response: "FleetStatus" },
};

export function splitRoute(route: string): [method: string, path: string] {
  return route.split(" ") as [string, string];
}
