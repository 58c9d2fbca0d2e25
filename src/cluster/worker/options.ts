/** A worker's options, with their defaults and validation. */

import type { Plan } from "../../engine/graph/execution-plan.ts";
import { invalid } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { ModelCallSink } from "../../run/api/model-call.ts";
import { checkCount, checkMs } from "../../run/request/field-validators.ts";
import type { EnforcementPoint } from "../../run/residency/enforcement-points.ts";
import type { Zones } from "../../run/residency/zones.ts";
import type { RunSpec } from "../../run/run-record.ts";
import type { Metrics } from "../../run/telemetry/metrics/metrics-interface.ts";
import type { Spans } from "../../run/telemetry/tracing/tracing-interface.ts";
import type { Retention } from "../../run/versions/graph-version-catalog.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { FailureLogOptions } from "./execution/log-run-failure.ts";
import type { ResourceUsage } from "./slot-tuner.ts";

export interface WorkerOptions extends FailureLogOptions {
  readonly graphs: readonly Plan[];
  readonly saver: Saver;
  readonly ports: Ports;
  readonly name?: string;
  /** The worker's region. The default, "", satisfies no residency rule. */
  readonly region?: string;
  readonly labels?: Readonly<Record<string, string>>;
  /** The maximum number of concurrent runs. Default: tuned by `readUsage`, or 16 without it. */
  readonly slots?: number;
  readonly readUsage?: () => ResourceUsage;
  /** The longest time that a busy worker holds tokens to send them together. Default: 0. */
  readonly tokenWindowMs?: number;
  /** The interval between heartbeats to coordinators. Default: 1,000. */
  readonly heartbeatMs?: number;
  /** How long a lease may go unrenewed before another process may take the run over. Default: 4,500. */
  readonly leaseMs?: number;
  /** Never move runs to or from this worker's graph versions automatically. */
  readonly pinVersions?: boolean;
  /** Recorded with the graphs, so that the TTLs of processes that do not list them spare their data. */
  readonly retention?: Retention;
  readonly config?: Readonly<Record<string, unknown>>;
  readonly metrics?: Metrics;
  readonly spans?: Spans;
  /** Called for each attempt. Default: model calls are not captured. */
  readonly openModelCallSink?: ((saver: Saver, spec: RunSpec, ports: Ports) => ModelCallSink) | undefined;
  /** Maps zone names such as `eu` to regions. Default: the regions of the major cloud providers. */
  readonly zones?: Zones;
  /** For tests only: disables one residency enforcement point. */
  readonly unsafeSkipEnforcement?: EnforcementPoint | undefined;
}

export const defaultSlots = 16;
const maxSlots = 100_000;
const maxTokenWindowMs = 10_000;
export const defaultHeartbeatMs = 1_000;
/** Tasks may start only in the first two thirds of a lease, which matches the default heartbeat timeout. */
export const defaultWorkerLeaseMs = 4_500;
/** Throws `InvalidArgument`, naming the option. */
export function checkWorkerOptions(options: WorkerOptions): void {
  const { slots = defaultSlots, tokenWindowMs = 0, heartbeatMs, leaseMs, graphs } = options;
  checkCount("slots", slots, 1, maxSlots);
  checkCount("tokenWindowMs", tokenWindowMs, 0, maxTokenWindowMs);
  checkMs("heartbeatMs", heartbeatMs);
  checkMs("leaseMs", leaseMs);
  const duplicate = graphs.find(({ name }, index) => graphs.findIndex((other) => other.name === name) !== index);
  if (duplicate) throw invalid("graphs", `two definitions are named "${duplicate.name}". Give each a unique name.`);
}
