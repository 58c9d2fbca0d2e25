/** `agentmatic/cluster`: runs graphs on a cluster and serves the runs API. */

export type { CoordinatorEvent } from "../../src/cluster/coordinator/cluster-event-types.ts";
export type { KeyLimits, QueueOptions } from "../../src/cluster/coordinator/queue/limits.ts";
export type { WorkerView } from "../../src/cluster/placement/placement-input-types.ts";
export type { LoadBalancing, Strategy } from "../../src/cluster/placement/strategies.ts";
export type { Discovery } from "../../src/cluster/placement/worker-discovery-interface.ts";
export type { ChildrenPage, ChildView, ListChildrenRequest } from "../../src/run/api/child-runs-api.ts";
export { dataApiOf } from "../../src/run/api/data-api-of.ts";
export type { ModelCall, ModelCallRequest } from "../../src/run/api/model-call.ts";
export type {
  PlannedRepair,
  RepairOutcome,
  RepairPlan,
  RepairPlanOptions,
  RepairProgress,
} from "../../src/run/api/repair/repair-planner.ts";
export type { RepairRequest } from "../../src/run/api/repair/repair-runs.ts";
export { applyRepairs, previewRepairs } from "../../src/run/api/repair/repair-runs.ts";
export type {
  ConfirmedRepairOptions,
  RepairOptions,
  RepairPreview,
  RepairResult,
} from "../../src/run/api/repair-api.ts";
export type {
  DiscardedCall,
  RetryFrom,
  RetryFromOptions,
  RetryOptions,
  RetryPreview,
} from "../../src/run/api/retry-api.ts";
export type { GetLogRequest, LogLine, RunLog } from "../../src/run/api/run-log-api.ts";
export type {
  EndsInterval,
  FailureGroup,
  LineStats,
  RunStats,
  RunStatsRequest,
  WorkflowStats,
} from "../../src/run/api/run-stats-api.ts";
export type {
  ListTasksRequest,
  RunTaskView,
  RunWaitView,
  TaskAttemptView,
  TaskStatus,
  TasksPage,
  TimelineTask,
} from "../../src/run/api/run-tasks-api.ts";
export type * from "../../src/run/api/runs-api.ts";
export type {
  CreateThreadRequest,
  DataApi,
  ItemRequest,
  ItemsApi,
  ListNamespacesRequest,
  PatchThreadRequest,
  PutItemRequest,
  SearchItemsRequest,
  SearchRunsRequest,
  SearchThreadsRequest,
  ThreadRequest,
  ThreadStatus,
  ThreadsPage,
  ThreadView,
} from "../../src/run/api/thread-search-and-store-api.ts";
export type {
  GraphDescription,
  Timeline,
  TimelineRequest,
  TimelineSpan,
  TimelineStep,
} from "../../src/run/api/timeline-and-graph-api.ts";
export { parseTokens, type Token as AccessToken, tokenAccess } from "../../src/run/auth/bearer-tokens.ts";
export type { Access, Action, Grant } from "../../src/run/auth/grant.ts";
export type { ModelUsage } from "../../src/run/model-usage.ts";
export type { EndedRun } from "../../src/scheduler/run-end/read-ended-runs.ts";
export type { Token } from "../host/auth/client-bearer-interceptor.ts";
export { type JwtOptions, jwtAccess } from "../host/auth/jwt.ts";
export type { OidcClaims, OidcRoles } from "../host/auth/oidc-claims.ts";
export type { OidcOptions } from "../host/auth/oidc-sign-in.ts";
export type { ClientTls, TlsOptions } from "../host/auth/tls.ts";
export type { ApplicationLogger } from "../host/logging/application-logger.ts";
export { ClusterConfig } from "./cluster-config.ts";
export type { ClusterOptions, FromDnsOptions } from "./cluster-options.ts";
export { Coordinator } from "./coordinator.ts";
export { registerGraphs, retireGraph } from "./graph-catalog.ts";
export { connectRuns, type RunsClient } from "./runs-client.ts";
export { type LangGraphFetchOptions, langGraphFetch } from "./server/langgraph-fetch-handler.ts";
export { runsFetch } from "./server/runs-fetch-handler.ts";
export type { ServedRuns } from "./server/runs-server-dependencies.ts";
export { type RunsServer, type ServeRunsOptions, serveRuns } from "./server/serve-runs.ts";
