/**
 * Declares each operation of the runs API once. Permissions, tenant isolation, redaction, gateways, failover and body
 * limits are all derived from this table, and a method of `RunsApi` without a complete row does not compile.
 */

import type { SignalReceipt } from "../request/signal-request.ts";
import type { ChildrenPage } from "./child-runs-api.ts";
import type { ModelCall } from "./model-call.ts";
import type { RepairPreview } from "./repair-api.ts";
import type { RetryPreview } from "./retry-api.ts";
import type { RunLog } from "./run-log-api.ts";
import type { RunStats } from "./run-stats-api.ts";
import type { TasksPage } from "./run-tasks-api.ts";
import type {
  CheckpointRef,
  FleetStatus,
  JoinFrame,
  RunResult,
  RunsApi,
  RunsPage,
  RunView,
  ScheduleView,
  ThreadState,
} from "./runs-api.ts";
import type { StoreItem, ThreadsPage, ThreadView } from "./thread-search-and-store-api.ts";
import type { CallerPermissions, GraphDescription, Timeline } from "./timeline-and-graph-api.ts";

export type OperationName = keyof RunsApi;

/** The kinds of value that operations return. Every middleware that hides data must handle each of them. */
export interface Results {
  run: RunView;
  result: RunResult;
  /** One element of a stream. */
  frame: JoinFrame;
  /** A page whose cursor is a run ID. */
  runList: RunsPage;
  runMatches: RunsPage;
  children: ChildrenPage;
  stats: RunStats;
  state: ThreadState;
  history: readonly ThreadState[];
  checkpoint: CheckpointRef;
  thread: ThreadView;
  threadIds: readonly string[];
  threadMatches: ThreadsPage;
  schedule: ScheduleView;
  schedules: readonly ScheduleView[];
  items: StoreItem | null | readonly StoreItem[] | readonly (readonly string[])[];
  timeline: Timeline;
  modelCall: ModelCall;
  tasks: TasksPage;
  log: RunLog;
  retryPreview: RetryPreview;
  repairPreview: RepairPreview;
  graphs: readonly GraphDescription[];
  permissions: CallerPermissions;
  fleet: FleetStatus;
  receipt: SignalReceipt;
  // biome-ignore lint/suspicious/noConfusingVoidType: it is compared with the result of `Promise<void>`.
  nothing: void;
}

export type ResultKind = keyof Results;
export type IdField = "runId" | "threadId" | "newThreadId" | "scheduleId";

export interface Operation<Returns extends ResultKind = ResultKind> {
  /** The method of `RunService`. */
  readonly rpc: string;
  /** The JSON route, if it has one. */
  readonly route: `${"GET" | "POST" | "PUT" | "PATCH" | "DELETE"} /${string}` | null;
  /**
   * The method's parameters, in order. `signalOrOptions` is a signal, or options that may contain one. A method that takes an ID and no
   * options ends with a `request` too, in which middleware passes on `confinedTo`.
   */
  readonly parameters: readonly (IdField | "request" | "signal" | "signalOrOptions")[];
  readonly returns: Returns;
  readonly permission: "read" | "run";
  /** The request's fields that hold stored IDs. The first one that is set selects the residency zone. */
  readonly ids: readonly IdField[];
  /**
   * The application's data in the request, which also sets its size limit.
   *
   * - `run`: a run's input, owner, settings and webhook. `schedule`: the same, in the field `run`.
   * - `record`: JSON that is stored with the owner in `context`. `json`: filters or metadata without an owner.
   * - `none`: only names and numbers.
   */
  readonly content: "run" | "schedule" | "record" | "json" | "none";
  /**
   * What confines a tenant.
   *
   * - `ids`: the service checks who owns what they name. `partition`: the service reads only the request's `tenant`.
   * - `shared`: the service gives all tenants one answer, which is filtered afterwards. `denied`: tenants may not call it.
   */
  readonly tenancy: "ids" | "partition" | "shared" | "denied";
  /**
   * Whose rule decides what a caller in another region sees: that of the `run` or `thread` that the request names, or
   * those of the `entries` in the result. With `service`, the service applies the request's `readerRegion` itself, and
   * the call never crosses a gateway.
   */
  readonly residency: "run" | "thread" | "entries" | "service" | "none";
  /** Whether a call with an unknown outcome may be sent again, or else the field that must be set to make that `safe`. */
  readonly retry: "safe" | "never" | "runId" | "threadId" | "newThreadId" | "idempotencyKey" | "confirm";
}

type ResultOf<Name extends OperationName> =
  ReturnType<Required<RunsApi>[Name]> extends Promise<infer Value> | AsyncIterable<infer Value> ? Value : never;
type KindOf<Value> = { [Kind in ResultKind]: [Value] extends [Results[Kind]] ? Kind : never }[ResultKind];

export type OperationTable = { readonly [Name in OperationName]: Operation<KindOf<ResultOf<Name>>> };

// biome-ignore format: each row has one line for its signature and one for its policies.
export const operations: OperationTable = {
  submit: {
    rpc: "Submit", route: "POST /runs", parameters: ["request", "signal"], returns: "run",
    permission: "run", ids: ["threadId", "runId"], content: "run", tenancy: "ids", residency: "thread", retry: "runId",
  },
  resume: {
    rpc: "Resume", route: "POST /threads/:id/resume", parameters: ["request", "signal"], returns: "run",
    permission: "run", ids: ["threadId", "runId"], content: "run", tenancy: "ids", residency: "thread", retry: "runId",
  },
  updateState: {
    rpc: "UpdateState", route: "POST /threads/:id/state", parameters: ["request", "signal"], returns: "checkpoint",
    permission: "run", ids: ["threadId", "runId"], content: "run", tenancy: "ids", residency: "thread", retry: "runId",
  },
  fork: {
    rpc: "Fork", route: "POST /threads/:id/fork", parameters: ["request", "signal"], returns: "checkpoint",
    permission: "run", ids: ["threadId", "newThreadId"], content: "none", tenancy: "ids", residency: "thread", retry: "newThreadId",
  },
  signal: {
    rpc: "Signal", route: "POST /threads/:id/signals", parameters: ["request", "signal"], returns: "receipt",
    permission: "run", ids: ["threadId", "runId"], content: "record", tenancy: "ids", residency: "thread", retry: "idempotencyKey",
  },
  get: {
    rpc: "Get", route: "GET /runs/:id", parameters: ["runId", "signalOrOptions"], returns: "run",
    permission: "read", ids: ["runId"], content: "none", tenancy: "ids", residency: "run", retry: "safe",
  },
  wait: {
    rpc: "Wait", route: "GET /runs/:id/result", parameters: ["runId", "request", "signal"], returns: "result",
    permission: "read", ids: ["runId"], content: "none", tenancy: "ids", residency: "run", retry: "safe",
  },
  join: {
    rpc: "Join", route: "GET /runs/:id/events", parameters: ["runId", "request", "signal"], returns: "frame",
    permission: "read", ids: ["runId"], content: "none", tenancy: "ids", residency: "run", retry: "safe",
  },
  cancel: {
    rpc: "Cancel", route: "DELETE /runs/:id", parameters: ["runId", "signal", "request"], returns: "run",
    permission: "run", ids: ["runId"], content: "none", tenancy: "ids", residency: "run", retry: "safe",
  },
  retry: {
    rpc: "Retry", route: "POST /runs/:id/retry", parameters: ["runId", "signalOrOptions"], returns: "run",
    permission: "run", ids: ["runId"], content: "none", tenancy: "ids", residency: "run", retry: "safe",
  },
  retryFrom: {
    rpc: "RetryFrom", route: "POST /runs/:id/retry-from", parameters: ["runId", "request", "signal"], returns: "run",
    permission: "run", ids: ["runId"], content: "none", tenancy: "ids", residency: "run", retry: "confirm",
  },
  previewRetry: {
    rpc: "PreviewRetry", route: "POST /runs/:id/retry-preview", parameters: ["runId", "request", "signal"], returns: "retryPreview",
    permission: "read", ids: ["runId"], content: "none", tenancy: "ids", residency: "run", retry: "safe",
  },
  previewRepair: {
    rpc: "PreviewRepair", route: "POST /runs/:id/repair-preview", parameters: ["runId", "request", "signal"], returns: "repairPreview",
    permission: "read", ids: ["runId"], content: "none", tenancy: "ids", residency: "run", retry: "safe",
  },
  repair: {
    rpc: "Repair", route: "POST /runs/:id/repair", parameters: ["runId", "request", "signal"], returns: "run",
    permission: "run", ids: ["runId"], content: "none", tenancy: "ids", residency: "run", retry: "safe",
  },
  move: {
    rpc: "Move", route: "POST /runs/:id/move", parameters: ["runId", "request", "signal"], returns: "run",
    permission: "run", ids: ["runId"], content: "none", tenancy: "ids", residency: "run", retry: "safe",
  },
  releasePermit: {
    rpc: "ReleasePermit", route: "POST /runs/:id/release-permit", parameters: ["runId", "signal", "request"], returns: "run",
    permission: "run", ids: ["runId"], content: "none", tenancy: "denied", residency: "run", retry: "safe",
  },
  getState: {
    rpc: "GetState", route: "GET /threads/:id/state", parameters: ["request", "signal"], returns: "state",
    permission: "read", ids: ["threadId"], content: "none", tenancy: "ids", residency: "thread", retry: "safe",
  },
  getHistory: {
    rpc: "GetHistory", route: "GET /threads/:id/history", parameters: ["request", "signal"], returns: "history",
    permission: "read", ids: ["threadId"], content: "none", tenancy: "ids", residency: "thread", retry: "safe",
  },
  list: {
    rpc: "List", route: "GET /runs", parameters: ["request", "signal"], returns: "runList",
    permission: "read", ids: ["threadId"], content: "none", tenancy: "partition", residency: "entries", retry: "safe",
  },
  threads: {
    rpc: "Threads", route: "GET /threads", parameters: ["request", "signal"], returns: "threadIds",
    permission: "read", ids: [], content: "none", tenancy: "partition", residency: "none", retry: "safe",
  },
  workers: {
    rpc: "Workers", route: "GET /workers", parameters: ["signal"], returns: "fleet",
    permission: "read", ids: [], content: "none", tenancy: "denied", residency: "none", retry: "safe",
  },
  putSchedule: {
    rpc: "PutSchedule", route: "PUT /schedules/:id", parameters: ["request", "signal"], returns: "schedule",
    permission: "run", ids: ["scheduleId"], content: "schedule", tenancy: "ids", residency: "entries", retry: "safe",
  },
  deleteSchedule: {
    rpc: "DeleteSchedule", route: "DELETE /schedules/:id", parameters: ["scheduleId", "signal", "request"], returns: "nothing",
    permission: "run", ids: ["scheduleId"], content: "none", tenancy: "ids", residency: "none", retry: "never",
  },
  pauseSchedule: {
    rpc: "PauseSchedule", route: "POST /schedules/:id/pause", parameters: ["scheduleId", "signal", "request"], returns: "nothing",
    permission: "run", ids: ["scheduleId"], content: "none", tenancy: "ids", residency: "none", retry: "safe",
  },
  resumeSchedule: {
    rpc: "ResumeSchedule", route: "POST /schedules/:id/resume", parameters: ["scheduleId", "signal", "request"], returns: "nothing",
    permission: "run", ids: ["scheduleId"], content: "none", tenancy: "ids", residency: "none", retry: "safe",
  },
  runSchedule: {
    rpc: "RunSchedule", route: "POST /schedules/:id/run", parameters: ["scheduleId", "signalOrOptions"], returns: "run",
    permission: "run", ids: ["scheduleId"], content: "none", tenancy: "ids", residency: "entries", retry: "never",
  },
  schedules: {
    rpc: "ListSchedules", route: "GET /schedules", parameters: ["signal", "request"], returns: "schedules",
    permission: "read", ids: ["threadId", "scheduleId"], content: "none", tenancy: "partition", residency: "entries", retry: "safe",
  },
  searchRuns: {
    rpc: "SearchRuns", route: "POST /runs/search", parameters: ["request", "signal"], returns: "runMatches",
    permission: "read", ids: ["threadId"], content: "json", tenancy: "partition", residency: "service", retry: "safe",
  },
  getStats: {
    rpc: "GetStats", route: "POST /runs/stats", parameters: ["request", "signal"], returns: "stats",
    permission: "read", ids: [], content: "none", tenancy: "partition", residency: "service", retry: "safe",
  },
  searchThreads: {
    rpc: "SearchThreads", route: "POST /threads/search", parameters: ["request", "signal"], returns: "threadMatches",
    permission: "read", ids: ["threadId"], content: "json", tenancy: "partition", residency: "service", retry: "safe",
  },
  createThread: {
    rpc: "CreateThread", route: "POST /threads", parameters: ["request", "signal"], returns: "thread",
    permission: "run", ids: ["threadId"], content: "record", tenancy: "ids", residency: "service", retry: "threadId",
  },
  getThread: {
    rpc: "GetThread", route: "GET /threads/:id", parameters: ["request", "signal"], returns: "thread",
    permission: "read", ids: ["threadId"], content: "none", tenancy: "ids", residency: "service", retry: "safe",
  },
  patchThread: {
    rpc: "PatchThread", route: "PATCH /threads/:id", parameters: ["request", "signal"], returns: "thread",
    permission: "run", ids: ["threadId"], content: "json", tenancy: "ids", residency: "service", retry: "safe",
  },
  deleteThread: {
    rpc: "DeleteThread", route: "DELETE /threads/:id", parameters: ["request", "signal"], returns: "nothing",
    permission: "run", ids: ["threadId"], content: "none", tenancy: "ids", residency: "service", retry: "safe",
  },
  getItem: {
    rpc: "GetItem", route: "GET /store/items", parameters: ["request", "signal"], returns: "items",
    permission: "read", ids: [], content: "none", tenancy: "partition", residency: "service", retry: "safe",
  },
  putItem: {
    rpc: "PutItem", route: "PUT /store/items", parameters: ["request", "signal"], returns: "nothing",
    permission: "run", ids: [], content: "record", tenancy: "partition", residency: "service", retry: "safe",
  },
  deleteItem: {
    rpc: "DeleteItem", route: "DELETE /store/items", parameters: ["request", "signal"], returns: "nothing",
    permission: "run", ids: [], content: "none", tenancy: "partition", residency: "service", retry: "safe",
  },
  searchItems: {
    rpc: "SearchItems", route: "POST /store/items/search", parameters: ["request", "signal"], returns: "items",
    permission: "read", ids: [], content: "json", tenancy: "partition", residency: "service", retry: "safe",
  },
  listNamespaces: {
    rpc: "ListNamespaces", route: "POST /store/namespaces", parameters: ["request", "signal"], returns: "items",
    permission: "read", ids: [], content: "none", tenancy: "partition", residency: "service", retry: "safe",
  },
  getTimeline: {
    rpc: "GetTimeline", route: null, parameters: ["request", "signal"], returns: "timeline",
    permission: "read", ids: ["runId"], content: "none", tenancy: "ids", residency: "service", retry: "safe",
  },
  getModelCall: {
    rpc: "GetModelCall", route: null, parameters: ["request", "signal"], returns: "modelCall",
    permission: "read", ids: ["runId"], content: "none", tenancy: "ids", residency: "service", retry: "safe",
  },
  listTasks: {
    rpc: "ListTasks", route: null, parameters: ["request", "signal"], returns: "tasks",
    permission: "read", ids: ["runId"], content: "none", tenancy: "ids", residency: "service", retry: "safe",
  },
  getLog: {
    rpc: "GetLog", route: "GET /runs/:id/logs", parameters: ["request", "signal"], returns: "log",
    permission: "read", ids: ["runId"], content: "none", tenancy: "ids", residency: "service", retry: "safe",
  },
  listChildren: {
    rpc: "ListChildren", route: "GET /runs/:id/children", parameters: ["request", "signal"], returns: "children",
    permission: "read", ids: ["runId"], content: "none", tenancy: "ids", residency: "service", retry: "safe",
  },
  listGraphs: {
    rpc: "ListGraphs", route: null, parameters: ["request", "signal"], returns: "graphs",
    permission: "read", ids: [], content: "none", tenancy: "shared", residency: "service", retry: "safe",
  },
  getPermissions: {
    rpc: "GetPermissions", route: null, parameters: ["request", "signal"], returns: "permissions",
    permission: "read", ids: [], content: "none", tenancy: "shared", residency: "service", retry: "safe",
  },
};

const routes = Object.values<Operation>(operations).flatMap((operation) =>
  operation.route ? [{ operation, pattern: new RegExp(`^${operation.route.replace(":id", "[^/]+")}$`) }] : [],
);

/** Returns the operation that a JSON route serves. */
export function findRoute(method: string, path: string): Operation | undefined {
  const route = `${method} ${path}`;
  return routes.find(({ pattern }) => pattern.test(route))?.operation;
}

const maxBytesWithoutContent = 1024 * 1024;

/** Returns the largest JSON body that an operation accepts, given the server's limit. */
export function maxBodyBytes(operation: Operation | undefined, serverMaxBytes: number): number {
  return operation?.content === "none" ? Math.min(serverMaxBytes, maxBytesWithoutContent) : serverMaxBytes;
}
