/** Manages a worker's execution slots: accepts or rejects dispatched runs, and drains them at shutdown. */

import { loadRunResult } from "../checkpoint/load-run-result.ts";
import { auditedSaver } from "../checkpoint/residency-audited-saver.ts";
import type { Claim, Saver } from "../checkpoint/saver.ts";
import { TimelineRecorder } from "../engine/events/timeline-recorder.ts";
import { CancellationScope } from "../engine/execution/cancellation-scope.ts";
import { executeRun } from "../engine/execution/run-attempt.ts";
import { LeaseKeeper } from "../engine/persistence/lease-keeper.ts";
import { AgentmaticError, type ErrorValue, errorValue, invalid } from "../errors.ts";
import type { Plan } from "../graph/execution-plan.ts";
import { type Ports, sleep } from "../ports.ts";
import { createRegionChecker, type EnforcementPoint, type RegionChecker } from "../residency/enforcement-points.ts";
import { ResidencyEnforcer } from "../residency/residency-enforcer.ts";
import { Zones } from "../residency/zones.ts";
import { graphRefOf, servesVersion } from "../run/graph-version.ts";
import { handOff } from "../run/lifecycle/state-transitions.ts";
import { isTerminal, logNames, type ResidencyRule, type RunState } from "../run/record.ts";
import { makeSpec } from "../run/request/build-run-spec.ts";
import { checkCount, checkMs } from "../run/request/field-validators.ts";
import type { Dispatch, InlineRun, RunEnd, StoreRef, WorkerInfo } from "../run/worker-protocol-types.ts";
import { metricNames } from "../telemetry/metrics/metric-definitions.ts";
import { type Metrics, noMetrics } from "../telemetry/metrics/metrics-interface.ts";
import { noSpans, type Spans } from "../telemetry/tracing/tracing-interface.ts";
import { CheckpointCache } from "./checkpoint-cache.ts";
import { Quarantine } from "./crash-quarantine.ts";
import { DrainPolicy } from "./drain-policy.ts";
import { logRunFailure } from "./log-run-failure.ts";
import { registerGraphs } from "./register-graphs-in-catalog.ts";
import { RunEventPublisher, type RunSubscriber } from "./run-event-publisher.ts";
import { maxTunedSlots, type ResourceUsage, SlotTuner } from "./slot-tuner.ts";

export interface WorkerOptions {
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
  readonly packageVersion?: string;
  readonly config?: Readonly<Record<string, unknown>>;
  readonly metrics?: Metrics;
  readonly spans?: Spans;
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
const idleAfterMs = 6_000;
const drainPollMs = 20;

/** A run that occupies one of the worker's slots. */
export interface ActiveRun {
  readonly dispatch: Dispatch;
  readonly publisher: RunEventPublisher;
  readonly stop: CancellationScope;
  readonly end: Promise<RunEnd>;
}

export class WorkerSlots {
  readonly id: string;
  readonly ports: Ports;
  readonly saver: Saver;
  /** The most runs that the worker ever accepts. */
  readonly slots: number;
  readonly tokenWindowMs: number;
  readonly heartbeatMs: number;
  readonly leaseMs: number;
  readonly plans: ReadonlyMap<string, Plan>;
  readonly drainPolicy: DrainPolicy;
  /** Set by the worker's server to supply the `WorkerInfo` fields that only it knows. */
  served: () => Pick<WorkerInfo, "runtime" | "pulsePort" | "process" | "regionToken"> = () => ({});
  readonly #options: WorkerOptions;
  readonly #active: Map<string, ActiveRun> = new Map();
  readonly #leases: LeaseKeeper;
  readonly #checkpointCache: CheckpointCache = new CheckpointCache();
  readonly #quarantine: Quarantine;
  readonly #metrics: Metrics;
  readonly #regionChecker: RegionChecker;
  /** Resolves and checks the residency rules of threads and of directly submitted runs. */
  readonly enforcer: ResidencyEnforcer;
  readonly #listeners: Set<() => void> = new Set();
  readonly #tuner: SlotTuner | undefined;
  #lastDemandMs = Number.NEGATIVE_INFINITY;
  #store: StoreRef | undefined;
  #draining = false;
  #reserved = 0;

  constructor(options: WorkerOptions) {
    const { slots = defaultSlots, tokenWindowMs = 0, heartbeatMs, leaseMs, graphs } = options;
    checkCount("slots", slots, 1, maxSlots);
    checkCount("tokenWindowMs", tokenWindowMs, 0, maxTokenWindowMs);
    checkMs("heartbeatMs", heartbeatMs);
    checkMs("leaseMs", leaseMs);
    const duplicate = graphs.find(({ name }, index) => graphs.findIndex((other) => other.name === name) !== index);
    if (duplicate) throw invalid("graphs", `two graphs are named "${duplicate.name}". Give each a unique name.`);
    this.#options = options;
    this.ports = options.ports;
    this.saver = options.saver;
    this.id = options.ports.ids.next();
    this.#tuner = this.#createTuner(options);
    this.slots = this.#tuner ? maxTunedSlots : slots;
    this.tokenWindowMs = tokenWindowMs;
    this.heartbeatMs = options.heartbeatMs ?? defaultHeartbeatMs;
    this.plans = new Map(options.graphs.map((plan) => [plan.name, plan]));
    this.#metrics = options.metrics ?? noMetrics;
    const { saver: store, region = "", zones = new Zones(), ports } = options;
    this.#regionChecker = createRegionChecker(this.#metrics, options.unsafeSkipEnforcement);
    this.enforcer = new ResidencyEnforcer({
      store,
      ports,
      metrics: this.#metrics,
      zones,
      regionChecker: this.#regionChecker,
      region,
      processLabel: "this worker",
    });
    this.leaseMs = leaseMs ?? defaultWorkerLeaseMs;
    this.drainPolicy = new DrainPolicy(ports.clock);
    this.#leases = new LeaseKeeper(options.saver, options.ports, { leaseMs: this.leaseMs });
    this.#quarantine = new Quarantine({ saver: store, ports, worker: this, onChange: () => this.#notifyChange() });
    this.#metrics.gauge(metricNames.slots, this.capacity);
  }

  #createTuner({ slots, readUsage, ports }: WorkerOptions): SlotTuner | undefined {
    if (slots !== undefined || !readUsage) return undefined;
    const onChange = () => {
      this.#metrics.gauge(metricNames.slots, this.capacity);
      this.#notifyChange();
    };
    return new SlotTuner({ ports, readUsage, activeRuns: () => this.active, onChange });
  }

  /** Sets up the store and registers the graphs. Throws `Unavailable` or `FailedPrecondition`. */
  async start(): Promise<void> {
    const { saver } = this;
    await saver.setup();
    const { id, zone, region } = await saver.identity();
    this.enforcer.warnAboutUnknownRegions(region);
    await registerGraphs(saver, this.ports, this.#options.graphs, this.#options.pinVersions ?? false);
    this.#store = { id, kind: saver.kind, zone, region, shared: saver.shared };
    this.#notifyChange();
  }

  get info(): WorkerInfo {
    if (!this.#store) throw new AgentmaticError("Unavailable", "The worker is starting. Retry shortly.");
    const { name = "", region = "", labels = {}, packageVersion = "" } = this.#options;
    const graphs = [...this.plans.values()].map((plan) => {
      return { ...graphRefOf(plan), ...(plan.residency ? { residency: plan.residency } : {}) };
    });
    const { id: workerId, slots, heartbeatMs, served } = this;
    const store = this.#store;
    const limit = this.#tuner ? { slots, autoSlots: true } : { slots };
    return { workerId, name, region, labels, ...limit, graphs, store, packageVersion, heartbeatMs, ...served() };
  }

  get draining(): boolean {
    return this.#draining;
  }

  get active(): number {
    return this.#active.size;
  }

  /** True if no run has executed here or waited for a slot in the last few seconds. */
  get isIdle(): boolean {
    return this.active === 0 && this.ports.clock.monotonicMs() - this.#lastDemandMs > idleAfterMs;
  }

  /** Records that a run has arrived or is waiting at a coordinator. */
  recordDemand(): void {
    this.#lastDemandMs = this.ports.clock.monotonicMs();
    this.#tuner?.wake();
  }

  /** The fixed number of slots or, with automatic slots, the estimated number of runs that would saturate the worker. */
  get capacity(): number {
    return this.#tuner?.capacity ?? this.slots;
  }

  get #limit(): number {
    return this.#tuner?.limit ?? this.slots;
  }

  get free(): number {
    if (this.#quarantine.blocksNewRuns) return 0;
    return this.#draining ? 0 : Math.max(0, this.#limit - this.#active.size - this.#reserved);
  }

  ready(): { readonly ok: boolean; readonly reasons: readonly string[] } {
    const reasons = [...(this.#store ? [] : ["starting"]), ...(this.#draining ? ["draining"] : [])];
    return { ok: reasons.length === 0, reasons };
  }

  /** Calls `listener` whenever a slot is taken or freed, and when the worker has started or begins to drain. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Keeps a slot free until the returned function is called. Throws `Unavailable` (draining), `ResourceExhausted`. */
  reserve(): () => void {
    this.checkFree();
    this.#reserved++;
    return () => {
      this.#reserved--;
    };
  }

  /** Throws like `reserve` unless a slot is free. */
  checkFree(): void {
    if (this.#draining) throw new AgentmaticError("Unavailable", "The worker is draining. Use another worker.");
    if (this.free === 0)
      throw new AgentmaticError("ResourceExhausted", "The worker is at its limit of concurrent runs. Retry later.", {
        retryAfterMs: 1_000,
      });
  }

  find(runId: string): ActiveRun | undefined {
    return this.#active.get(runId);
  }

  /**
   * Takes a run into a slot and begins its attempt. Throws, with the record untouched, `Unavailable` (draining),
   * `ResourceExhausted` (slots full), `FailedPrecondition` (graph or version not served), `ResidencyViolation`.
   */
  take(dispatch: Dispatch, subscriber?: RunSubscriber): ActiveRun {
    this.#check(dispatch);
    this.recordDemand();
    const publisher = new RunEventPublisher();
    if (subscriber) publisher.subscribe(subscriber, dispatch.events);
    const stop = new CancellationScope();
    const end = this.#executeAttempt(dispatch, publisher, stop);
    const active: ActiveRun = { dispatch, publisher, stop, end };
    this.#active.set(dispatch.runId, active);
    this.#notifyChange();
    void end.then((frame) => {
      this.#active.delete(dispatch.runId);
      this.#quarantine.release(dispatch.runId);
      if (isTerminal(frame.status)) this.#metrics.add(metricNames.runs, 1, { status: frame.status });
      publisher.end(frame);
      this.#notifyChange();
    });
    return active;
  }

  /**
   * Stops accepting runs and resolves when none is left. Each run is handed off after its current superstep, unless no
   * other worker serves its version: see `DrainPolicy`. After `graceMs` the rest are handed off mid-superstep.
   */
  async drain(graceMs: number): Promise<void> {
    this.drainPolicy.start(graceMs);
    this.#draining = true;
    this.#notifyChange();
    const startMs = this.ports.clock.monotonicMs();
    while (this.#active.size > 0 && this.ports.clock.monotonicMs() - startMs < graceMs) {
      await sleep(this.ports.timers, drainPollMs);
    }
    await Promise.all([...this.#active.values()].map((active) => this.#forceHandOff(active)));
  }

  async close(): Promise<void> {
    this.#draining = true;
    this.drainPolicy.start(0);
    this.#tuner?.close();
    this.#leases.close();
    this.#quarantine.close();
    await this.enforcer.auditWriter.flush();
  }

  #check(dispatch: Dispatch): void {
    const { runId, graph, context } = dispatch;
    if (this.#draining) throw new AgentmaticError("Unavailable", "The worker is draining. Use another worker.");
    if (!this.#store) throw new AgentmaticError("Unavailable", "The worker is starting. Retry shortly.");
    if (this.#active.has(runId))
      throw new AgentmaticError("AlreadyExists", `Run ${runId} is already executing on this worker.`);
    // Permits and reservations are honoured even if the tuned limit has fallen since they were granted.
    if (this.#active.size + this.#reserved >= this.slots || this.#quarantine.blocksNewRuns)
      throw new AgentmaticError("ResourceExhausted", "The worker is at its limit of concurrent runs. Retry later.");
    const plan = this.plans.get(graph.name);
    if (!plan || !servesVersion(graphRefOf(plan).version, graph.version)) {
      const available = plan ? `version ${graphRefOf(plan).version}` : "no graph of this name";
      throw new AgentmaticError(
        "FailedPrecondition",
        `Graph ${graph.name} ${graph.version} is not served by this worker, which has ${available}.`,
      );
    }
    const rule = context.residency;
    try {
      this.#regionChecker.check("worker", rule, "the worker", this.#options.region ?? "");
      this.#regionChecker.check("worker", rule, "the worker's store", this.#store.region);
    } catch (thrown) {
      this.#auditRejection(dispatch, thrown);
      throw thrown;
    }
  }

  #auditRejection({ runId, attempt, context }: Dispatch, thrown: unknown): void {
    const run = { spec: { runId, ...context }, state: { attempt, history: [] } };
    void this.enforcer.auditWriter.recordRejection(run, thrown, { worker: this.id });
  }

  async #executeAttempt(
    dispatch: Dispatch,
    publisher: RunEventPublisher,
    cancellation: CancellationScope,
  ): Promise<RunEnd> {
    const { saver, ports } = this;
    const { runId, threadId, attempt, graph } = dispatch;
    const startMs = ports.clock.monotonicMs();
    let claim: Claim;
    let threadRule: ResidencyRule | undefined;
    try {
      const inline = dispatch.inline && !saver.shared ? await this.#admitInline(dispatch, dispatch.inline) : undefined;
      // The run already finished while the coordinator was disconnected.
      if (inline && isTerminal(inline.status)) return await loadRunResult(saver, runId, threadId, inline);
      const claimAttempt = inline?.attempt ?? attempt;
      const checkThread = () => this.enforcer.checkThread(threadId, this.plans.get(graph.name)!.residency);
      threadRule = await checkThread();
      const waited = attempt > 1 && (await this.#quarantine.waitForTurn(dispatch, cancellation));
      // The thread's residency rule may have narrowed during the wait.
      if (waited) threadRule = await checkThread();
      claim = await saver.claim({
        runId,
        threadId,
        attempt: claimAttempt,
        owner: this.id,
        nonce: ports.ids.next(),
        ...(dispatch.epoch === undefined ? {} : { proposedEpoch: dispatch.epoch }),
      });
    } catch (thrown) {
      this.#auditRejection(dispatch, thrown);
      return stoppedFrame(dispatch, AgentmaticError.from(thrown));
    }
    const lease = this.#leases.hold(claim, startMs, cancellation);
    try {
      // Check residency against the stored record, rather than trusting the dispatch.
      const plan = this.plans.get(graph.name)!;
      const { auditWriter } = this.enforcer;
      const { spec } = claim.record;
      const check = () => this.enforcer.checkClaim(spec, plan.residency, threadRule);
      const residency = await auditWriter.recordClaim(claim.record, this.id, check);
      const audited = auditedSaver(saver, claim, auditWriter, this.id);
      const { config } = this.#options;
      const { workerId, name: workerName, region } = this.info;
      const end = await executeRun({
        plan,
        // A memory store needs no cache.
        saver: saver.shared ? this.#checkpointCache.wrap(audited, claim) : audited,
        documents: saver,
        claim,
        lease,
        ports,
        wants: (kind) => publisher.wants(kind),
        emit: (event) => publisher.emit(event),
        packsTokens: true,
        timeline: new TimelineRecorder(ports.clock, { attempt: dispatch.attempt, workerId, workerName, region }),
        omitOutput: dispatch.omitOutput,
        backpressure: () => publisher.waitForCapacity(),
        cancellation,
        draining: () => this.#draining && this.drainPolicy.shouldHandOff(graph.name, residency),
        residency,
        zones: this.#options.zones,
        spans: this.#options.spans ?? noSpans,
        metrics: this.#metrics,
        ...(dispatch.context.trace ? { trace: dispatch.context.trace } : {}),
        ...(dispatch.leftMs === undefined ? {} : { untilMs: startMs + dispatch.leftMs }),
        ...(config ? { config } : {}),
      });
      if (end.status === "failed" && end.error) logRunFailure(ports.logger, spec, residency, end.error);
      if (end.error?.code === "FencedOut") this.#metrics.add(metricNames.fencedOut, 1);
      if (end.status === "queued" && this.#draining) await this.#handOff(dispatch);
      return end;
    } catch (thrown) {
      return stoppedFrame(dispatch, AgentmaticError.from(thrown));
    } finally {
      lease.release();
      this.#metrics.observe(metricNames.runSeconds, (ports.clock.monotonicMs() - startMs) / 1_000);
    }
  }

  /** Without a shared store, the record is built from the dispatch and kept in this worker's memory. */
  async #admitInline(dispatch: Dispatch, { maxSteps, ...inline }: InlineRun): Promise<RunState> {
    const { runId, threadId, graph, context } = dispatch;
    const stepLimit = maxSteps === 0 ? {} : { maxSteps };
    const spec = makeSpec({ runId, threadId, graph, context, ...inline, ...stepLimit }, this.ports);
    const { record } = await this.saver.admit({ spec, coordinator: null, whenBusy: "enqueue" });
    return record.state;
  }

  /** Hands a run off mid-superstep and notifies its coordinator. A broken stream would count as a failed attempt. */
  async #forceHandOff({ dispatch, publisher }: ActiveRun): Promise<void> {
    await this.#handOff(dispatch);
    publisher.end(
      stoppedFrame(
        dispatch,
        new AgentmaticError(
          "Unavailable",
          "The worker is draining, and its grace period ended before the run finished.",
        ),
      ),
    );
  }

  /** Queues the run's next attempt, for its coordinator to place. */
  async #handOff({ runId, context }: Dispatch): Promise<void> {
    try {
      const record = await this.saver.getRun(runId);
      if (!record || isTerminal(record.state.status) || record.state.owner !== this.id) return;
      if (record.state.status !== "running") return;
      const coordinator = record.state.coordinator ?? "";
      await this.saver.updateRun(runId, {
        ...handOff(record, coordinator, "drained", this.ports.clock.wallMs()),
        coordinator: record.state.coordinator,
      });
      this.#metrics.add(metricNames.handoffs, 1, { reason: "drained" });
    } catch (thrown) {
      const error = AgentmaticError.from(thrown);
      this.ports.logger.log("warn", "Failed to hand off a run; it will be recovered when its lease expires", {
        ...logNames({ runId, ...context }),
        code: error.code,
      });
    }
  }

  #notifyChange(): void {
    this.#metrics.gauge(metricNames.activeRuns, this.#active.size);
    for (const listener of this.#listeners) listener();
  }
}

/** Builds the end frame of an attempt that failed without ending its run. */
function stoppedFrame(dispatch: Dispatch, error: AgentmaticError): RunEnd {
  const value: ErrorValue = errorValue(error);
  const { runId, attempt } = dispatch;
  return { type: "end", runId, attempt, epoch: 0, status: "queued", checkpointId: null, error: value };
}
