/** The options of `serveWorker` and their defaults. */

import { checkNames, type OptionNames } from "../../../src/errors.ts";
import type { Access } from "../../../src/run/auth/grant.ts";
import { checkBooleanOptions } from "../../../src/run/request/field-validators.ts";
import type { ZoneTable } from "../../../src/run/residency/zones.ts";
import type { ContentOptions } from "../../../src/run/telemetry/tracing/content-recorder.ts";
import type { CorsOptions } from "../../../src/server/http/cors.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import type { TlsOptions } from "../auth/tls.ts";
import type { Graphs } from "../config/exported-graphs.ts";
import type { PortLimits } from "../server/rpc-server.ts";
import type { PeerOptions } from "./peer-options.ts";

/** Options for `serveWorker`. */
export interface ServeWorkerOptions extends CorsOptions {
  /** `HOST:PORT` for gRPC, gRPC-web and Connect; port 0 takes a free one. */
  listen: string;
  /** TLS for `listen`. With `ca`, clients must present a certificate from that CA. Default: plaintext. */
  tls?: TlsOptions | undefined;
  /**
   * Authenticates and authorizes requests on `listen`. `open` gives every request full access. Default: a port that other machines
   * can reach, and that has no `tls.ca`, admits only the processes that share `store`.
   */
  access?: Access | "open" | undefined;
  /**
   * The bearer token that a peer sends to other peers, or a function that returns one for each call. It needs the `work`
   * and `admin` permissions.
   */
  token?: string | (() => string) | undefined;
  /** `HOST:PORT` for /healthz, /readyz and /metrics; without it they are not served. */
  metrics?: string;
  /** Compiled graphs or agents: a list, or a module that exports them. */
  graphs: Graphs;
  /** A saver, or a store URL (`sqlite:./runs.db`, `postgres://…`). If you pass a saver, you must close it yourself. */
  store: Saver | string;
  /**
   * The worker's region. Without one it gets no runs with a residency rule. Default: the region in `regionToken` or the
   * certificate.
   */
  region?: string;
  /** A residency rule for all of `graphs`, in addition to their own. Default: `AGENTMATIC_RESIDENCY`. */
  residency?: string | readonly string[] | undefined;
  /** Returns a JWT that attests `region` to coordinators. Called for every connection. */
  regionToken?: (() => string) | undefined;
  /** Maps zone names such as `eu` to regions. Default: the regions of the major cloud providers. */
  zones?: ZoneTable;
  /** Labels that placement can select workers by. */
  labels?: Readonly<Record<string, string>>;
  /** A display name. The worker's ID is always random. */
  name?: string;
  /** A fixed limit on concurrent runs. Default: between 16 and 1,000, by event-loop and memory headroom. */
  slots?: number;
  /** Without `slots`, admission slows at 80% of this resident size in bytes. Default: the container's limit. */
  maxMemory?: number;
  /**
   * The longest time that a busy worker holds tokens to send them together. The first token of a message is never held.
   * 0 sends every token at once, at several times the CPU cost. Default: 100.
   */
  tokenWindowMs?: number;
  /** The time between heartbeats. Default: 1,000. */
  heartbeatMs?: number;
  /** The time without lease renewal after which a run can be taken over. Default: 4,500. */
  leaseMs?: number;
  /** Never move runs to or from this worker's graph versions automatically. Default: false. */
  pinVersions?: boolean;
  /**
   * How long a node may block the event loop before the worker's runs are handed off. With 0, only the coordinator's
   * heartbeat timeout applies. Default: 60,000.
   */
  busyMs?: number;
  /** How long `close` waits for runs to reach a checkpoint before handing them off. Default: 25,000. */
  drainMs?: number;
  /** Maximum message size. Default: 18 MiB. */
  readMaxBytes?: number;
  /** Resource limits for the `listen` port. */
  limits?: PortLimits;
  /** Deletes threads that have been unused for this many milliseconds. Default: never. */
  threadTtlMs?: number;
  /** Lets `threadTtlMs` also delete threads that wait at an interrupt, an approval or a breakpoint. Default: false. */
  expireInterrupted?: boolean;
  /** Deletes finished runs after this many milliseconds and keeps their threads; see `RunExpiry`. Default: never. */
  runTtlMs?: number;
  /** How much state, argument and message content spans may include. Default: the AGENTMATIC_TELEMETRY_* variables. */
  telemetry?: ContentOptions | undefined;
  /**
   * Stores each model call's prompt and response for the console, with the redactions of `telemetry`. Default:
   * AGENTMATIC_CAPTURE_MODEL_CALLS, or false.
   */
  captureModelCalls?: boolean | undefined;
  /** Runs the worker as a peer, which also coordinates runs and serves the runs API on `listen`. */
  peer?: PeerOptions;
}

export const defaultDrainMs = 25_000;
export const defaultBusyMs = 60_000;
export const defaultTokenWindowMs = 100;

const optionNames: OptionNames<ServeWorkerOptions> = {
  listen: true,
  tls: true,
  access: true,
  origins: true,
  token: true,
  metrics: true,
  graphs: true,
  store: true,
  region: true,
  residency: true,
  regionToken: true,
  zones: true,
  labels: true,
  name: true,
  slots: true,
  maxMemory: true,
  tokenWindowMs: true,
  heartbeatMs: true,
  leaseMs: true,
  pinVersions: true,
  busyMs: true,
  drainMs: true,
  readMaxBytes: true,
  limits: true,
  threadTtlMs: true,
  expireInterrupted: true,
  runTtlMs: true,
  telemetry: true,
  captureModelCalls: true,
  peer: true,
};

/** Throws `InvalidArgument` for an unknown option. A misspelt `access` would otherwise leave the port unprotected. */
export function checkWorkerOptions(options: ServeWorkerOptions): void {
  checkNames("", options, optionNames);
  checkBooleanOptions(options, ["pinVersions", "expireInterrupted", "captureModelCalls"]);
}
