/**
 * A worker, coordinator and runs service that live for one request. Edge runtimes share no timers, streams or
 * connections between requests, and they cancel unawaited work. Each request therefore acts as its own cluster and
 * leaves unfinished runs in the store for a later one.
 */

import { defaultTakeoverMs } from "../../src/cluster/coordinator/options.ts";
import { type LoadBalancing, resolveStrategy, type Strategy } from "../../src/cluster/placement/strategies.ts";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { type Ports, sleep } from "../../src/ports.ts";
import { rethrowAsServiceError } from "../../src/run/errors/transient-store-errors.ts";
import { verifyRegion } from "../../src/run/residency/platform-location.ts";
import { Zones, type ZoneTable } from "../../src/run/residency/zones.ts";
import { anyone } from "../../src/run/run-record.ts";
import type { Runner } from "../../src/run/runner-interface.ts";
import { metricNames } from "../../src/run/telemetry/metrics/metric-definitions.ts";
import type { Metrics } from "../../src/run/telemetry/metrics/metrics-interface.ts";
import { otelSpans } from "../../src/run/telemetry/tracing/otel-spans.ts";
import type { Dialer, WorkerEndpoint } from "../../src/run/worker-protocol-types.ts";
import type { WebhookSettings } from "../../src/scheduler/webhooks/webhook-settings.ts";
import { RunsService } from "../../src/server/runs-service/runs-service.ts";
import { checkCustomSaverFormat } from "../../src/storage/checkpoint/custom-saver-format.ts";
import type { Saver, StoreIdentity } from "../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../src/util/override-methods.ts";
import { RegionBoundary } from "../host/auth/caller-authorization.ts";
import { collectPlans, type Graphs } from "../host/config/exported-graphs.ts";
import { deduplicateRunMetrics } from "../host/telemetry/deduplicate-run-metrics.ts";
import { withStoreMetrics } from "../host/telemetry/store-metrics.ts";
import { edgePorts } from "./console-logger-ports.ts";
import { lazyFetchDialer } from "./lazy-fetch-dialer.ts";
import { RequestCoordinator } from "./request-coordinator.ts";
import { TimeLimitedWorker } from "./time-limited-worker.ts";

/** Configures the worker and coordinator that an edge runtime creates for each request. */
export interface RequestScopeOptions {
  /** Compiled graphs or agents to execute here. Optional if `workers` is set. */
  readonly graphs?: Graphs;
  /**
   * A saver created for this request, such as `UpstashSaver` or `S3Saver`. It is not closed. A `MemorySaver` must be
   * shared by all requests.
   */
  readonly store: Saver;
  /** URLs of remote workers that also receive runs. */
  readonly workers?: readonly string[];
  /** How to reach `workers`. Default: `overFetch()`. */
  readonly transport?: Dialer;
  /** Chooses the worker for each run. Default: `least-loaded`. */
  readonly loadBalancing?: LoadBalancing | Strategy;
  /**
   * This worker's region, without which it cannot handle runs with a residency rule. On Cloudflare, Vercel, Lambda and Deno
   * Deploy, the location that the platform reports replaces it. If there is no report, the region is unknown.
   */
  readonly region?: string;
  /**
   * Vouches for `region` where the platform reports no location. It never overrides a reported location. Do not set it with
   * Cloudflare's cron triggers, which can execute in any data center. Default: `AGENTMATIC_TRUST_REGION`, or false.
   */
  readonly trustRegion?: boolean;
  /** Maps zone names such as `eu` to regions. Default: the regions of the major cloud providers. */
  readonly zones?: ZoneTable;
  /** Labels that describe this worker. */
  readonly labels?: Readonly<Record<string, string>>;
  /** A display name. The worker's ID is always random. */
  readonly name?: string;
  /** Maximum concurrent runs that a remote coordinator may place here. Default: 16. */
  readonly slots?: number;
  /**
   * A run's lease is renewed three times in this period, with one subrequest each. If you raise it, set the `takeoverMs` of
   * any server on the same store a third higher. Default: 4,500.
   */
  readonly leaseMs?: number;
  /** Never move runs to or from this worker's graph versions automatically. Default: false. */
  readonly pinVersions?: boolean;
  /** Signing and delivery settings, which runs with a `webhook` require. */
  readonly webhooks?: WebhookSettings;
  /** Replaces runtime services such as the clock, mainly in tests. */
  readonly ports?: Ports;
}

/** State shared by all requests in this isolate. It must not hold timers or connections. */
export interface IsolateState {
  readonly metrics: Metrics;
  /** The number of active runs across all requests. */
  active: number;
  /** The in-memory saver, if one is used. */
  memory?: Saver;
  /** The store's identity, cached after setup. */
  identity?: StoreIdentity;
  hasWarnedAboutRegion?: boolean;
}

/** What the platform has called the worker for. */
export interface Invocation {
  /** Absent in a cron trigger. */
  readonly request?: Request;
  /** Whether to recover orphaned runs too. */
  readonly isMaintenance: boolean;
}

const localAddress = "here";
const takeoverPerLease = 4 / 3;
/**
 * An accepted run waits this long for a client to join it. It then executes in that client's request, which sees every
 * token and keeps it alive.
 */
const joinWaitMs = 1_000;
/** How long runs continue after the response has ended. Platforms stop background work after 30 s. */
const lingerMs = 20_000;
/** Additional time for the current superstep to finish. */
const drainMs = 5_000;
/** How long maintenance looks for work. */
const sweepMs = 20_000;
/** A timer or a child's result can continue a run that has just paused, after a few store calls. */
const continuationWaitMs = 1_000;

export class RequestScopedCluster {
  readonly runs: RunsService;
  readonly boundary: RegionBoundary;
  /** The verified region, or "" if it is unknown. */
  readonly region: string;
  readonly saver: Saver;
  /** Starts runs at once, for a caller that reads their events in this request. */
  readonly runner: Required<Pick<Runner, "start" | "join" | "onWoken" | "cancel">>;
  readonly #worker: TimeLimitedWorker | undefined;
  readonly #ports: Ports;
  readonly #store: Saver;
  readonly #coordinator: RequestCoordinator;
  readonly #pendingRuns: Set<Promise<unknown>> = new Set();
  #mayContinue = false;
  #ended: Promise<void> | undefined;
  #started: Promise<void> | undefined;

  /** Throws `InvalidArgument`. */
  constructor(options: RequestScopeOptions, shared: IsolateState, { request, isMaintenance }: Invocation) {
    const { graphs, store, workers = [], webhooks, ports = edgePorts, loadBalancing = "least-loaded" } = options;
    if (!graphs && workers.length === 0) throw invalid("graphs", "is required unless `workers` is set");
    if (!store.shared) shared.memory ??= store;
    if (!store.shared && store !== shared.memory) {
      throw invalid(
        "store",
        "a new in-memory saver was created for this request; create it once, outside the function passed to edgeWorker",
      );
    }
    this.#ports = ports;
    this.#store = store;
    this.saver = withStoreMetrics(withCachedIdentity(store, shared), shared.metrics, ports);
    const zones = new Zones(options.zones);
    const region = verifyRegion(options, request, zones);
    this.region = region;
    if (options.region && !region) warnAboutUnverifiedRegion(shared, ports);
    const { name, labels, slots, leaseMs, pinVersions } = options;
    const workerOptions = Object.entries({ name, region, labels, slots, leaseMs, pinVersions }).filter(
      ([, value]) => value !== undefined,
    );
    const parts = { saver: this.saver, ports, metrics: aggregateActiveRuns(shared), spans: otelSpans(), zones };
    const plans = graphs ? collectPlans(graphs) : [];
    this.#worker = graphs && new TimeLimitedWorker({ ...Object.fromEntries(workerOptions), ...parts, graphs: plans });
    this.#coordinator = new RequestCoordinator(
      {
        ...parts,
        metrics: deduplicateRunMetrics(parts.metrics),
        requestScoped: !isMaintenance,
        region,
        // A longer lease is renewed less often, so a shorter timeout would take over healthy runs.
        takeoverMs: Math.max(defaultTakeoverMs, Math.ceil((this.#worker?.leaseMs ?? 0) * takeoverPerLease)),
        workers: [...(graphs ? [localAddress] : []), ...workers],
        dialer: this.#dialer(options.transport ?? lazyFetchDialer(ports)),
        strategy: resolveStrategy(loadBalancing),
      },
      {
        onUnassigned: isMaintenance ? undefined : (runId) => this.#startInBackground(runId),
        onStarted: ({ end }) => this.#keepAliveFor(end),
      },
    );
    const coordinator = this.#coordinator;
    coordinator.loadedPlans = plans;
    coordinator.onEnded(({ status }, { parent }) => {
      this.#mayContinue ||= status === "interrupted" || parent !== undefined;
    });
    coordinator.onWoken(({ spec }) =>
      this.#keepAliveFor(coordinator.subscribe(spec.runId, [], undefined, { output: false }).then(({ end }) => end)),
    );
    this.runner = {
      start: (run, signal) => coordinator.startNow(run, signal),
      join: (runId, events, afterSeq, delivery) => coordinator.join(runId, events, afterSeq, delivery),
      onWoken: (listener) => coordinator.onWoken(listener),
      cancel: (runId) => coordinator.cancel(runId),
    };
    this.runs = new RunsService(this.#coordinator, webhooks ? { webhooks } : {});
    this.boundary = new RegionBoundary(this.saver, this.#coordinator.enforcer);
  }

  /** Checks that the store is reachable, and throws its error if not. */
  async ready(): Promise<void> {
    await this.saver.setup();
    await this.#store.identity();
  }

  /** The worker endpoint for remote coordinators. */
  get endpoint(): WorkerEndpoint {
    const started = async () => {
      if (!this.#worker)
        throw new AgentmaticError("Unsupported", "This edge worker cannot execute runs because it has no `graphs`.");
      await this.#start().catch(rethrowAsServiceError);
      return this.#worker.endpoint;
    };
    return {
      describe: async (signal) => (await started()).describe(signal),
      async *link(inbound, signal) {
        yield* (await started()).link(inbound, signal);
      },
      async *execute(run, signal) {
        yield* (await started()).execute(run, signal);
      },
    };
  }

  /** Starts the worker on first use. */
  #start(): Promise<void> {
    this.#started ??= this.#worker?.start() ?? Promise.resolve();
    return this.#started;
  }

  /** Resolves when every run started by this request has finished or been handed off. */
  end(): Promise<void> {
    this.#ended ??= this.#end();
    return this.#ended;
  }

  async #end(): Promise<void> {
    await this.#waitAtMost(lingerMs, (signal) => this.#waitUntilIdle(signal));
    await this.#worker?.drain(drainMs);
    await this.#closeCoordinator();
    await this.#worker?.close();
  }

  /** Recovers orphaned runs and processes timers, schedules and webhooks. Ends this cluster within about `limitMs`. */
  runMaintenance(limitMs: number): Promise<void> {
    this.#ended ??= this.#runMaintenance(limitMs);
    return this.#ended;
  }

  async #runMaintenance(limitMs: number): Promise<void> {
    const { clock, timers } = this.#ports;
    const worker = this.#worker;
    const startMs = clock.monotonicMs();
    const timeUntil = (share: number) => Math.max(0, startMs + limitMs * share - clock.monotonicMs());
    try {
      await this.#coordinator.connect();
      this.runs.startBackgroundJobs();
      await sleep(timers, Math.min(sweepMs, timeUntil(1 / 3)));
      await this.#waitAtMost(Math.min(lingerMs, timeUntil(1 / 2)), (signal) => this.#waitUntilIdle(signal));
    } finally {
      // New work is left to the next trigger, while the worker finishes what it has.
      await this.#closeCoordinator();
      if (worker) await this.#waitAtMost(timeUntil(1 / 2), () => worker.waitUntilIdle());
      await worker?.drain(timeUntil(1));
      await worker?.close();
    }
  }

  async #closeCoordinator(): Promise<void> {
    this.runs.close();
    await this.#coordinator.close();
  }

  async #waitAtMost(ms: number, wait: (signal: AbortSignal) => Promise<void>): Promise<void> {
    const done = new AbortController();
    await Promise.race([sleep(this.#ports.timers, ms, done.signal), wait(done.signal)]).finally(() => done.abort());
  }

  /** Also waits for the children and wake-ups that start meanwhile. */
  async #waitUntilIdle(signal: AbortSignal): Promise<void> {
    do {
      await Promise.all(this.#pendingRuns);
      await this.#worker?.waitUntilIdle();
      if (this.#mayContinue) {
        this.#mayContinue = false;
        await sleep(this.#ports.timers, continuationWaitMs, signal);
      }
    } while (!signal.aborted && (this.#pendingRuns.size > 0 || this.#mayContinue));
  }

  #keepAliveFor(work: Promise<unknown>): void {
    const pending = work.catch(() => undefined).finally(() => this.#pendingRuns.delete(pending));
    this.#pendingRuns.add(pending);
  }

  #dialer(remote: Dialer): Dialer {
    const local = { ...this.endpoint, close: async () => {} };
    return { dial: (address) => (address === localAddress ? local : remote.dial(address)) };
  }

  /** Starts the run in the background unless a client joins it first. */
  #startInBackground(runId: string): void {
    const started = this.#startIfUnassigned(runId).catch((thrown) => {
      const { code } = AgentmaticError.from(thrown);
      this.#ports.logger.log("warn", "Failed to start an accepted run; a later request can pick it up", {
        runId,
        code,
      });
    });
    this.#keepAliveFor(started);
  }

  async #startIfUnassigned(runId: string): Promise<void> {
    await sleep(this.#ports.timers, joinWaitMs);
    const record = await this.saver.getRun(runId);
    if (record?.state.coordinator !== anyone) return;
    const { end } = await this.#coordinator.join(runId);
    await end;
  }
}

function warnAboutUnverifiedRegion(shared: IsolateState, { logger }: Ports): void {
  if (shared.hasWarnedAboutRegion) return;
  shared.hasWarnedAboutRegion = true;
  logger.log(
    "warn",
    "The platform does not confirm this invocation's region, so it handles no runs with a residency rule. Call /maintenance from inside the region instead. `trustRegion` is unsafe with Cloudflare's cron triggers, which Regional Services does not cover.",
  );
}

/** Sums the active-runs gauge over the workers of all concurrent requests. */
function aggregateActiveRuns(shared: IsolateState): Metrics {
  const { metrics } = shared;
  let reported = 0;
  return {
    add: (name, by, labels) => metrics.add(name, by, labels),
    observe: (name, value, labels) => metrics.observe(name, value, labels),
    gauge(name, value, labels) {
      if (name !== metricNames.activeRuns) return metrics.gauge(name, value, labels);
      shared.active += value - reported;
      reported = value;
      metrics.gauge(name, shared.active);
    },
  };
}

/** Caches the store's setup and identity across requests, each of which has its own client. */
function withCachedIdentity(store: Saver, shared: IsolateState): Saver {
  const identity = async (id?: string) => {
    // With zoned stores the identity depends on the ID, so it cannot be cached.
    if (id !== undefined && store.zones) return await store.identity(id);
    if (!shared.identity) await checkCustomSaverFormat(store);
    shared.identity ??= await store.identity();
    return shared.identity;
  };
  const setup = async () => {
    if (shared.identity) return;
    await store.setup();
    await identity();
  };
  // The platform keeps its clocks right, and reading the store's would cost every request a subrequest.
  return overrideMethods<Saver>(store, { setup, identity, readClock: undefined });
}
