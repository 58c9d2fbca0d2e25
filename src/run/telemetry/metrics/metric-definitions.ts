/** Metric names and definitions. Dashboards, alerts and autoscalers depend on them, so the names must stay stable. */

/** A worker's `service.name` unless OTEL_SERVICE_NAME is set. */
export const workerServiceName = "agentmatic-worker";

export const metricNames = {
  queueDepth: "agentmatic_queue_depth",
  /** The metric that autoscalers scale on. */
  startableRuns: "agentmatic_startable_runs",
  backlogRuns: "agentmatic_backlog_runs",
  backlogAgeSeconds: "agentmatic_backlog_age_seconds",
  activeRuns: "agentmatic_active_runs",
  slots: "agentmatic_slots",
  runs: "agentmatic_runs_total",
  rejectedSubmissions: "agentmatic_rejected_submissions_total",
  storeFailures: "agentmatic_store_failures_total",
  handoffs: "agentmatic_handoffs_total",
  handoffSeconds: "agentmatic_handoff_seconds",
  dispatchSeconds: "agentmatic_dispatch_seconds",
  fencedOut: "agentmatic_fenced_out_total",
  checkpointWriteSeconds: "agentmatic_checkpoint_write_seconds",
  runSeconds: "agentmatic_run_seconds",
  runDurationSeconds: "agentmatic_run_duration_seconds",
  stepSeconds: "agentmatic_step_seconds",
  retries: "agentmatic_retries_total",
  breakers: "agentmatic_breakers",
  raftRole: "agentmatic_raft_role",
  raftTerm: "agentmatic_raft_term",
  raftCommitLag: "agentmatic_raft_commit_lag",
  eventLoopDelaySeconds: "agentmatic_event_loop_delay_seconds",
  clockSkewSeconds: "agentmatic_clock_skew_seconds",
  cpuSeconds: "agentmatic_cpu_seconds_total",
  memoryBytes: "agentmatic_memory_bytes",
  residencyRefusals: "agentmatic_residency_refusals_total",
  residencyUnrecorded: "agentmatic_residency_unrecorded_total",
  insecure: "agentmatic_insecure",
  info: "agentmatic_info",
  modelCost: "agentmatic_model_cost_total",
  // OpenTelemetry's GenAI conventions name the rest. Prometheus shows their dots, and those of their labels, as underscores.
  inputTokens: "gen_ai.client.inference.usage.input_tokens",
  outputTokens: "gen_ai.client.inference.usage.output_tokens",
  cacheReadTokens: "gen_ai.client.inference.usage.cache_read.input_tokens",
  cacheWriteTokens: "gen_ai.client.inference.usage.cache_write.input_tokens",
  reasoningTokens: "gen_ai.client.inference.usage.reasoning.output_tokens",
  inputTokensPerCall: "gen_ai.client.inference.operation.input_tokens",
  outputTokensPerCall: "gen_ai.client.inference.operation.output_tokens",
} as const;

export type MetricName = (typeof metricNames)[keyof typeof metricNames];

export interface MetricDefinition {
  readonly kind: "counter" | "gauge" | "histogram";
  readonly help: string;
  /** The allowed labels. Each must have low cardinality, so `graph` takes only the names that the code declares. */
  readonly labels: readonly string[];
  /** Upper bounds of a histogram's buckets. */
  readonly buckets?: readonly number[];
  /** The values of a counter's label that are exported from the start, because `increase()` misses a series' first value. */
  readonly startsAtZero?: readonly string[];
  /** If true, the values from a host's processes are aggregated by maximum instead of by sum. */
  readonly shared?: true;
}

const millisecondBuckets = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];
const waitBuckets = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300];
const stepBuckets = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300];
const tokenBuckets = Array.from({ length: 14 }, (_, power) => 4 ** power);
const modelLabels = ["graph", "gen_ai.operation.name", "gen_ai.provider.name", "gen_ai.request.model"];
const tokenLabels = [...modelLabels, "gen_ai.token.modality"];
const runBuckets = [0.01, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 900, 3600];
const durationBuckets = [0.1, 0.5, 1, 5, 15, 60, 300, 900, 3_600, 21_600, 86_400, 604_800];

export const metricDefinitions: Readonly<Record<MetricName, MetricDefinition>> = {
  agentmatic_residency_refusals_total: {
    kind: "counter",
    help: "Operations rejected for violating a residency rule, by enforcement point. A non-zero value indicates a misconfiguration.",
    labels: ["gate"],
    startsAtZero: ["admission", "dispatch", "worker", "store", "claim", "call"],
  },
  agentmatic_residency_unrecorded_total: {
    kind: "counter",
    help: "Residency audit records that could not be written.",
    labels: [],
  },
  agentmatic_queue_depth: {
    kind: "gauge",
    help: "Accepted runs waiting for a slot, cluster-wide. Every worker reports the same value, so aggregate with max.",
    labels: [],
    shared: true,
  },
  agentmatic_startable_runs: {
    kind: "gauge",
    help: "Queued runs that another worker like this one could start, given its graphs, its region and the queue's limits. Aggregate with max over a pool.",
    labels: [],
    shared: true,
  },
  agentmatic_backlog_runs: {
    kind: "gauge",
    help: "A graph's queued runs, cluster-wide, including those that wait for a key or limit but not for their start time. Aggregate with max.",
    labels: ["graph"],
    shared: true,
  },
  agentmatic_backlog_age_seconds: {
    kind: "gauge",
    help: "How long the oldest run of a graph's backlog has been queued, or 0. Aggregate with max.",
    labels: ["graph"],
    shared: true,
  },
  agentmatic_active_runs: { kind: "gauge", help: "Runs currently executing on this worker.", labels: [] },
  agentmatic_slots: {
    kind: "gauge",
    help: "Concurrent runs that this worker can execute: --slots, or an estimate from its resource use.",
    labels: [],
  },
  agentmatic_runs_total: {
    kind: "counter",
    help: "Runs that finished in this process, by final status and graph. A coordinator counts those that it ends itself, such as at a timeout in the queue.",
    labels: ["status", "graph"],
    startsAtZero: ["succeeded", "interrupted", "failed", "cancelled", "dead"],
  },
  agentmatic_rejected_submissions_total: {
    kind: "counter",
    help: "Runs that a coordinator did not accept, by error code.",
    labels: ["code"],
    startsAtZero: [
      "Unavailable",
      "DeadlineExceeded",
      "Internal",
      "ResourceExhausted",
      "FailedPrecondition",
      "ResidencyViolation",
      "Unauthenticated",
      "PermissionDenied",
    ],
  },
  agentmatic_store_failures_total: {
    kind: "counter",
    help: "Store calls that failed because the store was unreachable, read-only, full or overloaded.",
    labels: ["operation"],
    startsAtZero: ["claim", "renew", "write", "read"],
  },
  agentmatic_handoffs_total: {
    kind: "counter",
    help: "Runs handed off to another worker, by reason.",
    labels: ["reason"],
    startsAtZero: ["lost", "silent"],
  },
  agentmatic_handoff_seconds: {
    kind: "histogram",
    help: "Time from the end of an unfinished run's attempt until its dispatch to the next worker.",
    labels: [],
    buckets: waitBuckets,
  },
  agentmatic_dispatch_seconds: {
    kind: "histogram",
    help: "Time that a runnable run waited for a worker.",
    labels: [],
    buckets: waitBuckets,
  },
  agentmatic_fenced_out_total: {
    kind: "counter",
    help: "Run attempts stopped because a newer owner claimed the thread.",
    labels: [],
  },
  agentmatic_checkpoint_write_seconds: {
    kind: "histogram",
    help: "Duration of a checkpoint write.",
    labels: ["store"],
    buckets: millisecondBuckets,
  },
  agentmatic_run_seconds: {
    kind: "histogram",
    help: "Duration of a run attempt on a worker.",
    labels: [],
    buckets: runBuckets,
  },
  agentmatic_run_duration_seconds: {
    kind: "histogram",
    help: "Time from a run's submission until it succeeded or failed on this worker, including waits and retries.",
    labels: ["graph"],
    buckets: durationBuckets,
  },
  agentmatic_step_seconds: {
    kind: "histogram",
    help: "Duration of a superstep, including its checkpoint.",
    labels: [],
    buckets: stepBuckets,
  },
  agentmatic_retries_total: {
    kind: "counter",
    help: "Node retries after a failed attempt.",
    labels: [],
  },
  agentmatic_model_cost_total: {
    kind: "counter",
    help: "Cost of the model calls that have a price, in its currency.",
    labels: modelLabels,
  },
  "gen_ai.client.inference.usage.input_tokens": {
    kind: "counter",
    help: "Input tokens of model calls, including cached ones.",
    labels: tokenLabels,
  },
  "gen_ai.client.inference.usage.output_tokens": {
    kind: "counter",
    help: "Output tokens of model calls, including those for reasoning.",
    labels: tokenLabels,
  },
  "gen_ai.client.inference.usage.cache_read.input_tokens": {
    kind: "counter",
    help: "Input tokens read from a provider's cache.",
    labels: tokenLabels,
  },
  "gen_ai.client.inference.usage.cache_write.input_tokens": {
    kind: "counter",
    help: "Input tokens written to a provider's cache.",
    labels: tokenLabels,
  },
  "gen_ai.client.inference.usage.reasoning.output_tokens": {
    kind: "counter",
    help: "Output tokens used for reasoning.",
    labels: modelLabels,
  },
  "gen_ai.client.inference.operation.input_tokens": {
    kind: "histogram",
    help: "Input tokens of one model call, or 0 if it failed.",
    labels: [...modelLabels, "error.type"],
    buckets: tokenBuckets,
  },
  "gen_ai.client.inference.operation.output_tokens": {
    kind: "histogram",
    help: "Output tokens of one model call, or 0 if it failed.",
    labels: [...modelLabels, "error.type"],
    buckets: tokenBuckets,
  },
  agentmatic_breakers: {
    kind: "gauge",
    help: "Number of circuit breakers, by state.",
    labels: ["state"],
  },
  agentmatic_raft_role: {
    kind: "gauge",
    help: "1 for this peer's current Raft role, 0 for the other roles.",
    labels: ["role"],
  },
  agentmatic_raft_term: { kind: "gauge", help: "This peer's current Raft term.", labels: [] },
  agentmatic_raft_commit_lag: {
    kind: "gauge",
    help: "Committed Raft log entries that this peer has not applied yet.",
    labels: [],
  },
  agentmatic_event_loop_delay_seconds: {
    kind: "gauge",
    help: "Maximum event loop delay in the last 15 seconds.",
    labels: [],
    shared: true,
  },
  agentmatic_clock_skew_seconds: {
    kind: "gauge",
    help: "How far this host's clock is ahead of the store's, or behind if negative. Absent with SQLite.",
    labels: [],
    shared: true,
  },
  agentmatic_cpu_seconds_total: { kind: "counter", help: "CPU time used.", labels: [] },
  agentmatic_memory_bytes: { kind: "gauge", help: "Resident memory size.", labels: [] },
  agentmatic_insecure: {
    kind: "gauge",
    help: "1 if this worker listens on a non-loopback address with --allow-unauthenticated.",
    labels: [],
    shared: true,
  },
  agentmatic_info: {
    kind: "gauge",
    help: "Always 1, in each process that executes runs. The labels describe its version and configuration.",
    labels: ["version", "runtime", "runtime_version", "region", "store"],
    shared: true,
  },
};
