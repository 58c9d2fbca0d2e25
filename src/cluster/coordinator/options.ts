import type { Ports } from "../../ports.ts";
import type { Ownership } from "../../run/peer-ownership-interface.ts";
import type { EnforcementPoint } from "../../run/residency/enforcement-points.ts";
import type { Zones } from "../../run/residency/zones.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import type { Metrics } from "../../run/telemetry/metrics/metrics-interface.ts";
import type { Spans } from "../../run/telemetry/tracing/tracing-interface.ts";
import type { Dialer, GraphRef } from "../../run/worker-protocol-types.ts";
import type { WorkflowKey } from "../../run/workflow-key.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { Strategy } from "../placement/strategies.ts";
import type { Discovery } from "../placement/worker-discovery-interface.ts";
import type { ClusterLimits } from "./queue/cluster-scope/cluster-limits.ts";
import type { QueueOptions } from "./queue/limits.ts";

export interface CoordinatorOptions {
  /** @internal The key of each graph whose code this process has, by name. Undefined for a graph without one. */
  readonly workflowKeys?: ReadonlyMap<string, WorkflowKey | undefined> | undefined;
  readonly saver: Saver;
  readonly dialer: Dialer;
  readonly workers: readonly string[];
  /** Finds workers in addition to `workers`, including replacements for lost ones. */
  readonly discovery?: Discovery;
  readonly ports: Ports;
  readonly strategy?: Strategy;
  /** The application's graph versions. A worker that serves another version is reported when it connects. */
  readonly graphs?: readonly GraphRef[];
  /** The heartbeat timeout after which a worker's runs are handed off. Default: 3,000. */
  readonly heartbeatTimeoutMs?: number | undefined;
  /**
   * How long another coordinator's heartbeat or a run's lease may go unrenewed before its runs are adopted. Default:
   * 6,000.
   */
  readonly takeoverMs?: number;
  /**
   * Makes the coordinator request-scoped: it handles only the runs it is asked for, and releases unfinished ones when
   * it closes. Default: false.
   */
  readonly requestScoped?: boolean;
  /** Releases unfinished runs when it closes, so that the next coordinator need not wait for `takeoverMs`. Default: `requestScoped`. */
  readonly releasesOnClose?: boolean;
  /** Limits and fair-share weights for runs that wait for a worker. */
  readonly queue?: QueueOptions;
  /** Required for `queue.scope: "cluster"`. It is passed in, so that edge bundles do not contain it. */
  readonly ClusterLimits?: typeof ClusterLimits;
  readonly metrics?: Metrics;
  readonly spans?: Spans;
  /** This process's region. The default, "", satisfies no residency rule. */
  readonly region?: string;
  /** Maps zone names such as `eu` to regions. Default: the regions of the major cloud providers. */
  readonly zones?: Zones;
  /** A residency rule for all runs, threads, schedules and memories. Default: `AGENTMATIC_RESIDENCY`. */
  readonly defaultRule?: ResidencyRule | null | undefined;
  /** For tests only: disables one residency enforcement point. */
  readonly unsafeSkipEnforcement?: EnforcementPoint | undefined;
  /** Set if this process is a peer: the consensus backend and the ID of its in-process worker. */
  readonly peer?: { readonly ownership: Ownership; readonly workerId: string };
}

export const defaultHeartbeatTimeoutMs = 3_000;
export const defaultTakeoverMs = 6_000;
