/** Runs a worker as a server, with its store, RPC port, operations port and graceful shutdown. */

import type { ResourceUsage } from "../../src/cluster/worker/slot-tuner.ts";
import type { Worker } from "../../src/cluster/worker/worker.ts";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { sleep } from "../../src/ports.ts";
import { readDefaultRule } from "../../src/run/residency/environment-settings.ts";
import { Zones } from "../../src/run/residency/zones.ts";
import { metricNames, workerServiceName } from "../../src/run/telemetry/metrics/metric-definitions.ts";
import type { WorkerEndpoint } from "../../src/run/worker-protocol-types.ts";
import { warnAboutUnstartedSchedules } from "../../src/scheduler/schedules/workflow-schedules.ts";
import { createOperationsApp, type Health } from "../../src/server/http/routes/health-and-metrics-routes.ts";
import { workerRoutes } from "../../src/server/rpc/worker/routes.ts";
import { outputToJson } from "../../src/server/runs-service/response-views.ts";
import { setUpStore } from "../../src/storage/checkpoint/custom-saver-format.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { packageVersion } from "../../src/util/package-version.ts";
import { resolveLocalRegion } from "../host/auth/certificate-region.ts";
import { clusterSecretsOf } from "../host/auth/cluster-secret.ts";
import { clusterTokenAccess, createClusterToken } from "../host/auth/cluster-token.ts";
import { exposureOf } from "../host/auth/port-exposure.ts";
import { checkTls } from "../host/auth/tls.ts";
import { checkStoreReadable } from "../host/check-store-readable.ts";
import { disableStartupRecovery } from "../host/config/startup-recovery-switch.ts";
import type { Runtime } from "../host/create-runtime.ts";
import {
  type BlockedEventLoopReporter,
  startBlockedEventLoopReporter,
} from "../host/liveness/blocked-event-loop-reporter.ts";
import { createUsageReader } from "../host/liveness/resource-usage.ts";
import { StoreHealthMonitor } from "../host/liveness/store-health-monitor.ts";
import { logCallError } from "../host/logging/log-call-error.ts";
import { type Address, parseAddress } from "../host/network/address.ts";
import { enableSelfCalls } from "../host/network/self-calls.ts";
import { type PeerServer, type ResolvedPeerOptions, resolvePeerOptions } from "../host/options/peer-options.ts";
import { defaultBusyMs, defaultDrainMs, type ServeWorkerOptions } from "../host/options/worker-options.ts";
import type { ProcessSlot } from "../host/processes/child-supervisor.ts";
import { startOperationsServer } from "../host/server/operations-server.ts";
import { connectionQuota, type Listener, listen, type RpcListener } from "../host/server/rpc-server.ts";
import { yieldToIo } from "../host/server/yield-to-io.ts";
import { createTelemetry, type Telemetry } from "../host/telemetry/telemetry.ts";
import { createWorker, type PreparedWorker, prepareWorker, WorkerMaintenance } from "../host/worker-setup.ts";
import { openWorkerStore } from "../open-store/open-worker-store.ts";
import { refuseRunsApi } from "./refuse-runs-api.ts";

/** A listening worker, returned by `serveWorker`. */
export interface WorkerServer {
  /** A random ID, unique to this process. */
  readonly id: string;
  readonly address: Address;
  readonly metricsAddress: Address | undefined;
  readonly endpoint: WorkerEndpoint;
  /** The liveness thread's port on the host of `address`, or undefined if that thread is not running. */
  readonly pulsePort: number | undefined;
  ready(): Health;
  /**
   * Resolves if a peer fails permanently, for example on a full disk or removal from the cluster. The process should
   * then exit.
   */
  readonly failure: Promise<AgentmaticError>;
  /** Fails a run on this worker with an error raised outside the node's call, such as an unhandled rejection. */
  fail(runId: string, error: AgentmaticError): void;
  /** Fails readiness immediately, hands off all runs within `drainMs`, then closes both ports and the store. */
  close(options?: { drainMs?: number }): Promise<void>;
}

/** Retry interval while the store is unreachable at start-up. */
const startRetryMs = 1000;
/** Time after the drain for responses that are still being written. */
const responseGraceMs = 1000;

/**
 * Starts a worker and resolves once its ports are listening. If the store is unreachable, the worker reports not ready
 * and keeps retrying. `slot` is set in a child of `--processes`. Throws `InvalidArgument`, or `FailedPrecondition` if
 * an address is in use or the store has a newer format.
 */
export async function serveWorker(
  runtime: Runtime,
  rawOptions: ServeWorkerOptions,
  slot?: ProcessSlot,
): Promise<WorkerServer> {
  disableStartupRecovery();
  enableSelfCalls({ isLocalWorker: false });
  if (rawOptions.tls) checkTls(rawOptions.tls, "server");
  const options = {
    ...rawOptions,
    region: resolveLocalRegion(rawOptions.region ?? "", rawOptions.tls, rawOptions.regionToken?.()),
  };
  if (options.maxMemory !== undefined && !(options.maxMemory > 0))
    throw invalid("maxMemory", "must be a positive number of bytes");
  const prepared = prepareWorker(runtime, options);
  const rpc = parseAddress("listen", options.listen);
  const metrics = options.metrics === undefined ? undefined : parseAddress("metrics", options.metrics);
  const peerOptions = options.peer && {
    ...resolvePeerOptions(options.peer, options.listen),
    tls: options.tls,
    token: options.token,
    clusterToken: () => createClusterToken(saver),
  };
  const saver = await openWorkerStore(runtime, options.store);
  if (peerOptions && !saver.shared)
    throw invalid("store", "peers require a shared store: Postgres, Redis, S3, or SQLite on one host");
  const isExposed = (slot?.exposure ?? exposureOf(rpc.host, options.tls)) === "network";
  const usesSecret = isExposed && !options.access;
  if (usesSecret && !saver.shared)
    throw invalid(
      "store",
      'a memory store cannot authenticate other machines. Use a shared store, --tokens (access), or --allow-unauthenticated (access: "open").',
    );
  const security = { isExposed, usesSecret, access: usesSecret ? clusterTokenAccess(saver) : options.access };
  const telemetry = await createTelemetry({
    env: runtime.env,
    instance: resourceAttributes(options, runtime, slot),
    content: options.telemetry,
    logger: runtime.ports.logger,
  });
  const readUsage = createUsageReader(runtime.name, { maxBytes: options.maxMemory, processes: slot?.count ?? 1 });
  const server = new Server(runtime, { ...options, ...prepared, ...security, readUsage }, saver, telemetry);
  try {
    await server.open(rpc, metrics, slot, peerOptions);
    if (!peerOptions) await warnAboutUnstartedSchedules(prepared.plans, saver, runtime.ports);
    return server;
  } catch (thrown) {
    await server.stop(0);
    throw thrown;
  }
}

type ServerOptions = ServeWorkerOptions &
  PreparedWorker & {
    readonly readUsage: () => ResourceUsage;
    /** Whether other machines can reach the port without a client certificate. */
    readonly isExposed: boolean;
    readonly usesSecret: boolean;
  };

class Server implements WorkerServer {
  readonly #runtime: Runtime;
  readonly #options: ServerOptions;
  readonly #worker: Worker;
  readonly #saver: Saver;
  readonly #telemetry: Telemetry;
  readonly #storeHealth: StoreHealthMonitor;
  readonly #maintenance: WorkerMaintenance;
  readonly #stopping = new AbortController();
  #rpc: RpcListener | undefined;
  #operations: Listener | undefined;
  #liveness: BlockedEventLoopReporter | undefined;
  #peer: PeerServer | undefined;
  #closed: Promise<void> | undefined;

  constructor(runtime: Runtime, options: ServerOptions, saver: Saver, telemetry: Telemetry) {
    this.#runtime = runtime;
    this.#options = options;
    this.#saver = saver;
    this.#telemetry = telemetry;
    const resources = { runtime, saver, telemetry };
    this.#worker = createWorker(resources, options);
    // These ports use the store's clock.
    const { ports } = this.#worker;
    const isIdle = () => this.#worker.isIdle;
    this.#storeHealth = new StoreHealthMonitor(saver, ports, isIdle);
    this.#maintenance = new WorkerMaintenance(resources, options, ports, isIdle);
  }

  get id(): string {
    return this.#worker.id;
  }

  get address(): Address {
    return this.#rpc!.address;
  }

  get metricsAddress(): Address | undefined {
    return this.#operations?.address;
  }

  get endpoint(): WorkerEndpoint {
    return this.#worker.endpoint;
  }

  get pulsePort(): number | undefined {
    return this.#liveness?.port;
  }

  get failure(): Promise<AgentmaticError> {
    return this.#peer?.failure ?? new Promise(() => {});
  }

  ready(): Health {
    this.#storeHealth.keepFresh();
    const problems = [this.#storeHealth.problem, this.#peer?.problem].filter((problem) => problem !== undefined);
    const reasons = [...this.#worker.ready().reasons, ...problems];
    return { ok: reasons.length === 0, reasons };
  }

  fail(runId: string, error: AgentmaticError): void {
    this.#worker.find(runId)?.cancellation.stop(error);
  }

  close({ drainMs = this.#options.drainMs ?? defaultDrainMs }: { drainMs?: number } = {}): Promise<void> {
    this.#closed ??= (async () => {
      this.#peer?.retire();
      const drained = this.#worker.shutDown(drainMs);
      // Behind a load balancer, GOAWAY makes clients reconnect to a worker that is still ready.
      this.#rpc?.retire();
      await drained;
      await this.#worker.close();
      await this.stop(responseGraceMs);
    })();
    return this.#closed;
  }

  async open(
    rpc: Address,
    operations: Address | undefined,
    slot?: ProcessSlot,
    peerOptions?: ResolvedPeerOptions,
  ): Promise<void> {
    const { logger } = this.#runtime.ports;
    // The operations port opens first, so that probes can report why the worker is not ready.
    if (operations)
      this.#operations = await startOperationsServer(operations, this.#operationsApp().fetch, slot?.secret);
    const { readMaxBytes, tls, access, busyMs = defaultBusyMs } = this.#options;
    // With `--processes`, only the parent can tell clients apart.
    const connectionsMax = connectionQuota(this.#options.limits ?? {}).max;
    const limits = {
      ...this.#options.limits,
      ...(slot ? { connectionsMax, callerShare: 1, clientConnectionsMax: undefined } : {}),
    };
    const { callerShare } = limits;
    const livenessOptions = { host: rpc.host, workerId: this.id, busyMs, tls, callerShare, secret: slot?.secret };
    if (busyMs > 0) this.#liveness = await startBlockedEventLoopReporter(livenessOptions, logger);
    const pulsePort = this.#liveness && (slot?.port ?? this.#liveness.port);
    const { regionToken } = this.#options;
    this.#worker.served = () => ({
      runtime: `${this.#runtime.name} ${this.#runtime.version}`,
      ...(pulsePort === undefined ? {} : { pulsePort }),
      ...(slot ? { process: { index: slot.index, count: slot.count } } : {}),
      ...(regionToken ? { regionToken: regionToken() } : {}),
      ...this.#options.guardInfo,
    });
    if (peerOptions) this.#peer = await this.#openPeerService(peerOptions);
    const peer = this.#peer;
    this.#maintenance.sampler.worker = () => (this.#worker.hasStarted ? this.#worker.info : undefined);
    this.#maintenance.sampler.raft = () => peer?.raft;
    const routes = workerRoutes(this.endpoint, {
      toJson: outputToJson,
      onError: (thrown) => logCallError(logger, "worker", thrown),
      turn: yieldToIo,
    });
    this.#rpc = await listen({
      ...limits,
      address: rpc,
      secret: slot?.secret,
      exposure: slot?.exposure,
      tls,
      routes: (router) => {
        routes(router);
        peer?.routes(router);
      },
      ...(peer
        ? { fallback: peer.fetch, handlersFor: peer.handlersFor, resolveRegion: peer.resolveRegion }
        : refuseRunsApi()),
      access,
      origins: this.#options.origins,
      console: peerOptions?.console,
      readiness: { ready: () => this.ready().ok, onChange: (listener) => this.#onReadiness(listener) },
      logger,
      ...(readMaxBytes === undefined ? {} : { readMaxBytes }),
    });
    if (peer) void peer.start();
    else await this.#startWorker();
    this.#telemetry.metrics.gauge(metricNames.insecure, this.#options.isExposed && access === "open" ? 1 : 0);
    this.#storeHealth.start();
    this.#maintenance.start();
  }

  /** Closes the ports and releases all resources. The worker must have drained or never have started. */
  async stop(graceMs: number): Promise<void> {
    this.#stopping.abort();
    this.#storeHealth.close();
    this.#maintenance.close();
    this.#liveness?.close();
    await this.#peer?.close();
    await Promise.all([this.#rpc?.close({ graceMs }), this.#operations?.close({ graceMs })]);
    await this.#telemetry.close();
    if (typeof this.#options.store === "string") await this.#saver.close();
  }

  #onReadiness(listener: () => void): () => void {
    const subscriptions = [this.#worker, this.#storeHealth, ...(this.#peer ? [this.#peer] : [])].map((source) =>
      source.onChange(listener),
    );
    return () => {
      for (const unsubscribe of subscriptions) unsubscribe();
    };
  }

  #operationsApp() {
    return createOperationsApp({
      // Any response proves that the event loop is running. A hung process makes the probe time out.
      health: () => ({ ok: true, reasons: [] }),
      ready: () => this.ready(),
      metrics: () => this.#maintenance.renderMetrics(),
    });
  }

  /** Loads the peer code on demand and opens the peer service once the store is reachable. */
  async #openPeerService(peerOptions: ResolvedPeerOptions): Promise<PeerServer> {
    const { PeerCoordinatorService } = await import("../cluster/peers/peer-coordinator-service.ts");
    await (await this.#startWorker()).started;
    const { metrics, spans } = this.#telemetry;
    const { region = "", plans } = this.#options;
    const parts = { worker: this.#worker, saver: this.#saver, ports: this.#runtime.ports, metrics, spans };
    const zones = this.#options.zones && new Zones(this.#options.zones);
    const defaultRule = readDefaultRule(this.#options.residency);
    return await PeerCoordinatorService.open({ peerOptions, plans, region, zones, defaultRule, ...parts });
  }

  /** Starts the worker. If the store is unreachable, retries in the background; any other error is thrown. */
  async #startWorker(): Promise<{ readonly started: Promise<void> }> {
    try {
      await this.#connect();
    } catch (thrown) {
      const error = AgentmaticError.from(thrown);
      if (error.code !== "Unavailable") throw error;
      this.#runtime.ports.logger.log("warn", "Store is unreachable at start-up; retrying", { error: error.message });
      return { started: this.#retryStart() };
    }
    return { started: Promise.resolve() };
  }

  /** The secret comes first, so that a ready worker can authenticate its callers. */
  async #connect(): Promise<void> {
    const { region = "", zones, usesSecret, plans } = this.#options;
    await setUpStore(this.#saver, { graphs: plans });
    await checkStoreReadable(this.#saver, { region, zones: new Zones(zones) });
    if (usesSecret) for (const secret of clusterSecretsOf(this.#saver)) await secret.read({ create: true });
    await this.#worker.start();
  }

  async #retryStart(): Promise<void> {
    const { timers, logger } = this.#runtime.ports;
    const { signal } = this.#stopping;
    while (!signal.aborted) {
      try {
        await sleep(timers, startRetryMs, signal);
        await this.#connect();
        logger.log("info", "Connected to the store");
        return;
      } catch (thrown) {
        if (!signal.aborted)
          logger.log("debug", "Store is still unreachable; retrying", { code: AgentmaticError.from(thrown).code });
      }
    }
  }
}

export function resourceAttributes(
  options: Pick<ServeWorkerOptions, "name" | "region">,
  runtime: Runtime,
  slot?: ProcessSlot,
): Record<string, string> {
  return {
    "service.name": workerServiceName,
    "service.version": packageVersion,
    "process.runtime.name": runtime.name,
    "process.runtime.version": runtime.version,
    ...(options.name ? { "service.instance.id": slot ? `${options.name}/${slot.index}` : options.name } : {}),
    ...(options.region ? { "cloud.region": options.region } : {}),
  };
}
