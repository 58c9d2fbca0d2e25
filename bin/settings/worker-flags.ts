import type { Consensus } from "../../adapters/host/options/peer-options.ts";
import type { LoadBalancing } from "../../src/cluster/placement/strategies.ts";
import type { ContentLevel } from "../../src/run/telemetry/tracing/content-recorder.ts";
import type { QueueFlags } from "./queue-flags.ts";

/** The parsed flags of `agentmatic-worker`. */
export interface Flags extends QueueFlags {
  readonly listen: string;
  readonly envFile?: readonly string[];
  readonly metrics?: string;
  readonly graphs?: string;
  readonly store?: string;
  readonly region?: string;
  readonly residency?: string;
  readonly label: Readonly<Record<string, string>>;
  readonly slots?: number;
  readonly tokenWindowMs?: number;
  readonly maxConnections?: number;
  readonly maxClientConnections?: number;
  readonly processes?: number;
  readonly name?: string;
  readonly drainMs?: number;
  readonly heartbeatMs?: number;
  readonly leaseMs?: number;
  readonly origins?: readonly string[];
  readonly pinVersions?: boolean;
  readonly busyMs?: number;
  /** The memory limit in bytes. */
  readonly maxMemory?: number;
  /** The thread retention period in milliseconds. */
  readonly threadTtl?: number;
  readonly expireInterrupted?: boolean;
  readonly runTtl?: number;
  readonly telemetryContent?: ContentLevel;
  readonly migrate?: boolean;
  readonly stopped?: boolean;
  readonly dryRun?: boolean;
  readonly tlsCert?: string;
  readonly tlsKey?: string;
  readonly tlsCa?: string;
  readonly tokens?: string;
  readonly regionToken?: string;
  readonly jwtKeys?: string;
  readonly jwtIssuer?: string;
  readonly jwtAudience?: string;
  readonly allowUnauthenticated?: boolean;
  readonly peers?: readonly string[];
  readonly id?: string;
  readonly consensus?: Consensus;
  readonly dataDir?: string;
  readonly newCluster?: boolean;
  readonly console?: boolean;
  readonly etcd?: readonly string[];
  readonly loadBalancing?: LoadBalancing;
  readonly takeoverMs?: number;
  readonly attested?: boolean;
}
