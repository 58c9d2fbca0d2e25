/** The part of the runs API that explains runs and graphs, as the web console shows them. */
import type { AttemptRecord, RunAnswer, RunStatus } from "../run-record.ts";
import type { ChildrenPage, ListChildrenRequest } from "./child-runs-api.ts";
import type { ModelCall, ModelCallRequest } from "./model-call.ts";
import type { GetLogRequest, RunLog } from "./run-log-api.ts";
import type { RunStats, RunStatsRequest } from "./run-stats-api.ts";
import type { ListTasksRequest, TasksPage, TimelineTask } from "./run-tasks-api.ts";

/** @internal A timeline's cursor is a commit number, plus this times the difference between its segment's number and the first's. */
export const cursorsPerRecord: number = 2 ** 32;

export interface TimelineRequest {
  readonly runId: string;
  /** The `cursor` of an earlier response, to get only what has happened since. */
  readonly after?: number | undefined;
  /** Rejects the call if the run's residency rule excludes this region. The server sets it from the caller's headers. */
  readonly readerRegion?: string | undefined;
}

/** `try` is a failed try of a node with a retry policy. */
export type TimelineSpanKind = "node" | "try" | "model" | "tool";

/** One timed operation in a run's timeline. */
export interface TimelineSpan {
  readonly kind: TimelineSpanKind;
  /** The name of the node, model or tool. */
  readonly name: string;
  /** In epoch milliseconds, by the worker's clock. */
  readonly startMs: number;
  readonly durationMs: number;
  readonly outcome: "ok" | "failed" | "interrupted";
  readonly inputTokens: number;
  readonly outputTokens: number;
  /** The namespace of the subgraph or sub-agent call that it ran in. Absent in the root graph. */
  readonly ns?: string | undefined;
  /** The name of that subgraph or sub-agent. */
  readonly graph?: string | undefined;
  /** For a call or a try, the node that made it. */
  readonly node?: string | undefined;
  /** What a model call cost, in the currency of its price. Absent without a price. */
  readonly cost?: number | undefined;
  /** Identifies a captured model call for `getModelCall`. */
  readonly callId?: string | undefined;
  /** For a call of an agent's tool, its ID in the conversation. Absent for LangGraph.js graphs, and in spans stored before release 0.4. */
  readonly toolCallId?: string | undefined;
}

/** The start of a run attempt on a worker. */
export interface TimelineAttempt {
  readonly attempt: number;
  readonly workerId: string;
  /** Empty for tenants. */
  readonly workerName: string;
  readonly region: string;
  readonly startMs: number;
  /**
   * A hash of the prompts, models and tools of the graph's agents on this worker. Unlike the graph's version, it does not
   * affect placement or stored threads. Absent without agents, and in timelines stored before release 0.4.
   */
  readonly revision?: string | undefined;
}

/** A checkpoint of the run, and the work that ended since the one before. */
export interface TimelineStep {
  /** The `number` of its segment. */
  readonly segment: number;
  /** Empty for the superstep in which the run failed or was interrupted. */
  readonly checkpointId: string;
  readonly parentId: string;
  readonly ns: string;
  readonly step: number;
  readonly atMs: number;
  /** The nodes whose writes the checkpoint applied. */
  readonly nodes: readonly string[];
  readonly next: readonly string[];
  /** Set on the first step of each attempt. The steps that follow ran on the same worker. */
  readonly attempt?: TimelineAttempt | undefined;
  /** At most 500, and one for further model calls. Empty if the run executed without a worker, or release 0.1 stored it. */
  readonly spans: readonly TimelineSpan[];
}

export interface ResidencyEntry {
  readonly atMs: number;
  readonly event: string;
  readonly region: string;
  readonly storeRegion: string;
  readonly workerId: string;
  readonly reason: string;
  readonly hash: string;
}

export interface ResidencyReport {
  /** The regions that the run's rule allows. */
  readonly regions: readonly string[];
  readonly entries: readonly ResidencyEntry[];
  /** Why the record's hash chain could not be verified. Empty if it is intact. */
  readonly problem: string;
}

/** A stretch of a run from its submission, or from a wake-up, answer or retry, to its next pause or its end. */
export interface TimelineSegment {
  /** Increases from one segment to the next, not always by one. */
  readonly number: number;
  /** The run's status at the end of the segment, or now. */
  readonly status: RunStatus;
  readonly startMs: number;
  /** When it failed, was cancelled or died, which can be long after its last step. */
  readonly endedAtMs?: number | undefined;
  /** The message of the error that ended it. */
  readonly failure?: string | undefined;
  readonly workerId?: string | undefined;
  /** Its attempts that ended without ending it. */
  readonly history: readonly AttemptRecord[];
  /** The run's latest answer up to this segment. */
  readonly answer?: RunAnswer | undefined;
}

/** The recorded steps of a run and their timings. */
export interface Timeline {
  /** The segments that this page covers. The last one appears again on the next page if it had not been read to its end. */
  readonly segments: readonly TimelineSegment[];
  /** Set on the first page if the run has more than 50 segments. Those after the first are then missing, except for the last 49. */
  readonly isPartial?: boolean | undefined;
  /** Oldest first. Pruned checkpoints are missing. */
  readonly steps: readonly TimelineStep[];
  /** On the first page, the first 500 tasks that the run has executed so far, if any. `listTasks` has all, with their results. */
  readonly tasks?: readonly TimelineTask[] | undefined;
  readonly cursor: number;
  /** `more`: the page is full. `live`: the run may add steps. `ended`: the run has ended or is waiting. */
  readonly progress: "more" | "live" | "ended";
  /** When a failed, cancelled or dead run ended, which can be long after its last step. */
  readonly endedAtMs?: number | undefined;
  /** Present if the run has a residency rule. */
  readonly residency?: ResidencyReport | undefined;
}

/** Describes a served graph to clients that do not have its code. */
export interface GraphDescription {
  readonly name: string;
  readonly version: string;
  /** Whether the worker that started last serves this version. */
  readonly current: boolean;
  /** True if the version is registered, but no worker has served it yet. */
  readonly pending?: boolean | undefined;
  /** True if the version accepts no new runs. */
  readonly retired?: boolean | undefined;
  readonly nodes: readonly string[];
  /** Includes `__start__` and `__end__`. Conditional edges that declare no targets are missing. */
  readonly edges: readonly { readonly source: string; readonly target: string; readonly conditional: boolean }[];
  /** The channels that an input may set. */
  readonly inputs: readonly string[];
  /** The declared subgraphs at every depth. `path` names the enclosing nodes, separated by `|`. */
  readonly subgraphs?: readonly { readonly path: string; readonly edges: GraphDescription["edges"] }[];
}

export interface InspectionApi {
  /**
   * Returns when and where each step of a run executed, about 10,000 steps at a time. It contains no state.
   *
   * @throws `NotFound` for an unknown run, or `ResidencyViolation` outside the run's regions.
   */
  getTimeline(request: TimelineRequest, signal?: AbortSignal): Promise<Timeline>;
  /**
   * Returns the prompt and response of a model call that a worker captured.
   *
   * @throws `NotFound` for an unknown run or call, or `ResidencyViolation` outside the run's regions.
   */
  getModelCall?(request: ModelCallRequest, signal?: AbortSignal): Promise<ModelCall>;
  /**
   * Lists the `ctx.task` calls that workers have executed for a run, with their results, and a workflow's input. A task
   * appears when it ends, or once it has run for a second.
   *
   * @throws `NotFound` for an unknown run, or `ResidencyViolation` outside the run's regions.
   */
  listTasks?(request: ListTasksRequest, signal?: AbortSignal): Promise<TasksPage>;
  /**
   * Returns the stored lines of `ctx.log`. To follow a run, set `follow` and pass each `cursor` as `after` until `hasEnded`.
   *
   * @throws `NotFound` for an unknown run, or `ResidencyViolation` outside the run's regions.
   */
  getLog?(request: GetLogRequest, signal?: AbortSignal): Promise<RunLog>;
  /**
   * Counts a run's direct children, and lists one page of them with their workers and regions.
   *
   * @throws `NotFound` for an unknown run, or `ResidencyViolation` outside the run's regions.
   */
  listChildren?(request: ListChildrenRequest, signal?: AbortSignal): Promise<ChildrenPage>;
  /** Counts the runs of each workflow in a period. For one workflow, it also groups the failures and describes the lines. */
  getStats?(request: RunStatsRequest, signal?: AbortSignal): Promise<RunStats>;
  /** Lists the graph versions that workers have recorded. A tenant gets nodes and edges only for graphs that it has run. */
  listGraphs(request: object, signal?: AbortSignal): Promise<readonly GraphDescription[]>;
  /** Tells a client what its credentials allow, so that it can hide the rest. Optional only for custom implementations. */
  getPermissions?(request: object, signal?: AbortSignal): Promise<CallerPermissions>;
}

/** How the caller's credentials restrict the runs API. */
export interface CallerPermissions {
  /** True without the `run` permission. */
  readonly isReadOnly: boolean;
  /** The tenant that the credentials are confined to. */
  readonly tenant?: string | undefined;
}
