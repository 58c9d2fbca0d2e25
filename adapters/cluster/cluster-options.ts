/** The options of `ClusterConfig` and their validation. */

import { checkQueue, type QueueOptions } from "../../src/cluster/coordinator/queue/limits.ts";
import { type LoadBalancing, resolveStrategy, type Strategy } from "../../src/cluster/placement/strategies.ts";
import type { Discovery } from "../../src/cluster/placement/worker-discovery-interface.ts";
import { checkNames, invalid, type OptionNames } from "../../src/errors.ts";
import { type Ports, systemPorts } from "../../src/ports.ts";
import { checkBooleanOptions, isObject } from "../../src/run/request/field-validators.ts";
import type { ZoneTable } from "../../src/run/residency/zones.ts";
import type { Dialer } from "../../src/run/worker-protocol-types.ts";
import type { OnRunEnd } from "../../src/scheduler/run-end/read-ended-runs.ts";
import {
  checkHosts,
  checkRegions,
  decodeWebhookSecret,
  type WebhookSettings,
} from "../../src/scheduler/webhooks/webhook-settings.ts";
import type { Token } from "../host/auth/client-bearer-interceptor.ts";
import type { JwtIssuer } from "../host/auth/jwt.ts";
import { type ClientTls, checkTls } from "../host/auth/tls.ts";
import { type ApplicationLogger, adaptLogger } from "../host/logging/application-logger.ts";
import type { DnsOptions } from "../host/network/dns-discovery.ts";
import { type Consensus, consensusBackends } from "../host/options/peer-options.ts";
import type { DialProtocol } from "./transport/rpc-connection.ts";

/** Options for `ClusterConfig`. */
export interface ClusterOptions {
  /**
   * With `coordinator-worker`, this application assigns runs to workers. With `p2p`, the workers coordinate as peers.
   */
  readonly topology: "coordinator-worker" | "p2p";
  /** The protocol used to reach workers. Use `overFetch()` from `agentmatic/edge` for edge workers. Default: `grpc`. */
  readonly transport?: DialProtocol | Dialer;
  /** Enables TLS to workers and peers. `ca` verifies them; `cert` and `key` identify this application for mTLS. */
  readonly tls?: ClientTls;
  /** The bearer token sent to workers and peers, or a function that returns one for each call. */
  readonly token?: Token;
  /** Worker addresses, each `host:port` or a URL. */
  readonly workers?: readonly string[];
  /** Discovers workers dynamically, in addition to any in `workers`. See `ClusterConfig.fromDns`. */
  readonly discovery?: Discovery;
  /** Peer addresses for `p2p`. Any peer accepts runs, and the client fails over between them. */
  readonly peers?: readonly string[];
  /** The consensus backend that the peers are expected to use. A mismatch fails runs with `FailedPrecondition`. */
  readonly consensus?: Consensus;
  /** Chooses the worker for each run. Default: `least-loaded`. */
  readonly loadBalancing?: LoadBalancing | Strategy;
  /** Time without a heartbeat after which a worker's runs are handed off. Default: 3,000. */
  readonly heartbeatTimeoutMs?: number;
  /** Time without renewal after which a coordinator's runs or a lease are taken over. Default: 6,000. */
  readonly takeoverMs?: number;
  /**
   * Whether compiling a graph or serving an API starts recovering due and stranded runs, without keeping the process alive.
   * Otherwise the first run starts that. Default: true, except in a process that is a worker or an `agentmatic` command.
   */
  readonly recoverOnStart?: boolean;
  /** The queue's capacity, and the limits and fair shares per tenant or user. */
  readonly queue?: QueueOptions;
  /** Signing and delivery settings, which runs with a `webhook` require. */
  readonly webhooks?: WebhookSettings;
  /**
   * Called when a run succeeds, fails, is cancelled or is dead-lettered, and again when its retry does. It is called at least once,
   * and only inside the run's regions, so recognize a repeat by its `reportId`. If it throws or its process dies, the report is
   * repeated for about a day. Its errors fail no run, and `close()` waits up to 10 seconds for it. Default: none.
   */
  readonly onRunEnd?: OnRunEnd;
  /**
   * This application's region. Runs with a residency rule require one, because their input and output pass through this
   * process. Default: `AGENTMATIC_REGION`.
   */
  readonly region?: string;
  /** The zones or regions that all runs must stay in. Other rules can only narrow them. Default: `AGENTMATIC_RESIDENCY`. */
  readonly residency?: string | readonly string[] | undefined;
  /**
   * If true, a worker gets runs with a residency rule only if its certificate has a subject alternative name such as
   * `agentmatic://region/eu-west-1`. Pass a JWT issuer to accept its region tokens too. Default: false.
   */
  readonly attested?: boolean | JwtIssuer;
  /** Maps zone names such as `eu` to regions, overriding the built-in cloud regions. Default: `AGENTMATIC_ZONES`. */
  readonly zones?: ZoneTable;
  /**
   * Maps other residency zones to the addresses of their runs APIs. `coordinator.runs` forwards requests for IDs in
   * such a zone (`eu::…`) to that gateway. No run state is returned.
   */
  readonly gateways?: Readonly<Record<string, string | readonly string[]>>;
  /** Rejects requests for other zones with the gateway's address instead of forwarding them. Default: false. */
  readonly strict?: boolean;
  /**
   * Receives the coordinator's log lines: `console`, a pino logger, or `{ log(level, message, fields) }`. Default:
   * `ports.logger` if given, or else stderr at the level in `AGENTMATIC_LOG` (`warn` if unset).
   */
  readonly logger?: ApplicationLogger;
  /** Replaces runtime services such as the clock, mainly in tests. */
  readonly ports?: Ports;
}

/** Options for `ClusterConfig.fromDns`. */
export interface FromDnsOptions extends Partial<Omit<ClusterOptions, "discovery">> {
  /** How the name is resolved. */
  readonly dns?: DnsOptions;
}

const names: OptionNames<ClusterOptions> = {
  topology: true,
  transport: true,
  tls: true,
  token: true,
  workers: true,
  discovery: true,
  peers: true,
  consensus: true,
  loadBalancing: true,
  heartbeatTimeoutMs: true,
  takeoverMs: true,
  recoverOnStart: true,
  queue: true,
  webhooks: true,
  onRunEnd: true,
  region: true,
  residency: true,
  attested: true,
  zones: true,
  gateways: true,
  strict: true,
  logger: true,
  ports: true,
};
const dialProtocols: readonly unknown[] = ["grpc", "connect", "grpc-web"] satisfies DialProtocol[];
const topologies: readonly unknown[] = ["coordinator-worker", "p2p"];

/** Throws `InvalidArgument` for an unknown or invalid option. */
export function checkClusterOptions(options: ClusterOptions): void {
  checkNames("", options, names);
  const { topology, transport = "grpc", tls } = options;
  if (!topologies.includes(topology))
    throw invalid("topology", `"${String(topology)}" is not coordinator-worker or p2p`);
  const isCustomDialer = typeof transport === "object" && typeof transport?.dial === "function" && topology !== "p2p";
  if (!isCustomDialer && !dialProtocols.includes(transport)) {
    throw invalid("transport", `"${String(transport)}" is not grpc, connect or grpc-web`);
  }
  if (isCustomDialer && tls) throw invalid("tls", "is supported only with the grpc, connect and grpc-web transports");
  if (isCustomDialer && options.attested)
    throw invalid("attested", "is supported only with the grpc, connect and grpc-web transports");
  if (options.tls) checkTls(options.tls, "client");
  if (options.logger !== undefined) adaptLogger(options.logger);
  if (options.onRunEnd !== undefined && typeof options.onRunEnd !== "function")
    throw invalid("onRunEnd", "must be a function");
  if (options.onRunEnd && topology === "p2p")
    throw invalid("onRunEnd", 'applies only to topology "coordinator-worker"; with peers, give runs a webhook instead');
  if (topology === "p2p") checkPeers(options);
  else checkWorkers(options);
}

/** Returns the configured ports with the configured logger. */
export function resolvePorts({ ports, logger }: ClusterOptions): Ports {
  if (ports && logger === undefined) return ports;
  return { ...(ports ?? systemPorts), logger: adaptLogger(logger) };
}

/** Rejects coordinator options, because peers get those settings when they start. */
function checkPeers(options: ClusterOptions): void {
  const { peers, consensus } = options;
  checkAddresses("peers", peers);
  if (consensus !== undefined && !consensusBackends.includes(consensus)) {
    throw invalid("consensus", `"${String(consensus)}" is not one of ${consensusBackends.join(", ")}`);
  }
  for (const field of [
    "workers",
    "discovery",
    "loadBalancing",
    "heartbeatTimeoutMs",
    "takeoverMs",
    "recoverOnStart",
    "queue",
    "webhooks",
    "gateways",
    "strict",
    "attested",
  ] as const) {
    if (options[field] !== undefined)
      throw invalid(field, 'applies only to topology "coordinator-worker"; configure it on the peers instead');
  }
}

function checkWorkers(options: ClusterOptions): void {
  const { discovery, loadBalancing = "least-loaded" } = options;
  for (const field of ["peers", "consensus"] as const) {
    if (options[field] !== undefined) throw invalid(field, 'applies only to topology "p2p"');
  }
  const { workers = discovery ? [] : undefined } = options;
  if (!discovery || (workers && workers.length > 0)) checkAddresses("workers", workers);
  resolveStrategy(loadBalancing);
  checkBooleanOptions(options, ["recoverOnStart", "strict"]);
  if (!isObject(options.attested)) checkBooleanOptions(options, ["attested"]);
  checkQueue(options.queue ?? {});
  if (options.webhooks) {
    decodeWebhookSecret(options.webhooks.secret);
    checkRegions(options.webhooks.regions);
    checkHosts(options.webhooks, true);
  }
  for (const field of ["heartbeatTimeoutMs", "takeoverMs"] as const) {
    const value = options[field];
    if (value !== undefined && !(Number.isFinite(value) && value > 0))
      throw invalid(field, `must be a number of milliseconds above 0, got ${String(value)}`);
  }
}

function checkAddresses(field: string, addresses: readonly string[] | undefined): void {
  if (!Array.isArray(addresses) || addresses.length === 0) throw invalid(field, "must list at least one address");
  addresses.forEach((address, index) => {
    if (typeof address !== "string" || address === "")
      throw invalid(`${field}[${index}]`, 'must be a non-empty address, such as "worker-1:9090"');
    if (addresses.indexOf(address) !== index) throw invalid(`${field}[${index}]`, `${address} is listed twice`);
  });
}
