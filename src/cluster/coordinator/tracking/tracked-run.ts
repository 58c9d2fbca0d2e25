/** The in-memory state machine of a run that this coordinator has accepted, woken, adopted or joined, until its next pause or its end. */

import type { AgentmaticError, ErrorValue } from "../../../errors.ts";
import type { Clock } from "../../../ports.ts";
import type { SubscriptionOptions } from "../../../run/events/delivery-options.ts";
import type { EventKind } from "../../../run/events/run-event.ts";
import { hasStartedSinceWakeUp } from "../../../run/lifecycle/pause-transitions.ts";
import type { Assignment } from "../../../run/peer-ownership-interface.ts";
import { type RunSettings, readSettings } from "../../../run/request/run-settings.ts";
import { placesOf } from "../../../run/run-places.ts";
import { isTerminal, keyOf, type Place, type RunRecord, type RunSpec } from "../../../run/run-record.ts";
import { payloadBytesOf, type RunSummary, summarizeRun } from "../../../run/run-summary.ts";
import type { RunHandle } from "../../../run/runner-interface.ts";
import type { Span } from "../../../run/telemetry/tracing/tracing-interface.ts";
import type { RunEnd } from "../../../run/worker-protocol-types.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { lostEventsError } from "../../../storage/feed/lost-events-error.ts";
import { RunEventStream, type StreamProgress } from "../../../storage/feed/run-event-stream.ts";
import { timeoutMsOf } from "../../../storage/waits/lines/leave-lines.ts";
import type { WorkerLink } from "../workers/worker-link.ts";
import type { BacklogStats } from "./backlog-stats.ts";

/** A run that was listed without its input counts as large until it is read, so that a takeover loads few at a time. */
const assumedPayloadBytes = 64 * 1024;

/**
 * - `checking`: the record is being read or written to decide the next phase. Every run starts here.
 * - `waiting`: an earlier run holds the thread, or another process is handling the run.
 * - `queued`: the run is in the queue for a worker.
 * - `proposed`: a worker is chosen, and the peers have yet to agree.
 * - `placed`: the run is on the worker behind `link`.
 * - `ended`: callers have the result or an error. No transition leaves this phase.
 */
export type TrackedPhase = "waiting" | "queued" | "proposed" | "placed" | "checking" | "ended";

const backlogPhases: ReadonlySet<TrackedPhase> = new Set(["waiting", "queued", "proposed", "checking"]);
/** In these phases, no worker can be asked for earlier events. */
const workerlessPhases: ReadonlySet<TrackedPhase> = new Set(["waiting", "queued", "proposed"]);

/** Serves the subscriptions to no kind, which end at once. Marked as pure, or web clients would bundle the engine. */
const noEvents = /* @__PURE__ */ new RunEventStream("", () => {});

/** The settings that a coordinator acts on. Unlike the others, they have a fixed size. */
type StreamSettings = Pick<RunSettings, "durability" | "subgraphs" | "keepStoppedText">;

// Most runs of a large backlog share these.
const noSettings: StreamSettings = {};

export interface DispatchLatency {
  readonly queuedMs: number;
  /** The time since the previous attempt stopped, if this dispatch completes a hand-off. */
  readonly handoffMs: number | undefined;
}

export interface PendingWakeUp {
  readonly record: RunRecord;
  /** Ends the wait for the pause's end frame. It places the woken attempt, unless the record has changed again. */
  readonly start: (tracked: TrackedRun | undefined) => void;
  /** Resolves when that wait is over, just before the attempt is placed. */
  readonly started: Promise<void>;
}

export class TrackedRun {
  readonly #backlog: BacklogStats;
  // These three are created on first use, because most runs of a large backlog have no subscriber.
  #resolvers: PromiseWithResolvers<RunEnd> | undefined;
  #events: RunEventStream | undefined;
  #avoidedWorkers: Set<string> | undefined;
  #phase: TrackedPhase = "checking";
  #record!: RunSummary;
  #settings: StreamSettings = noSettings;
  #payloadBytes = 0;
  #fullSpec: RunSpec | undefined;
  readonly #keepsPayload: boolean;
  #link: WorkerLink | undefined;
  #dispatchSpan: Span | undefined;
  #proposal: Promise<Assignment> | undefined;
  #queuedSinceMs: number | undefined;
  #handoffSinceMs: number | undefined;
  #lastErrorCode: string | undefined;
  #placementFailures = 0;
  /** The last attempt that this coordinator dispatched, or 0 before the first. */
  #dispatchedAttempt = 0;
  #attachedMidRun = false;
  #wantsOutput = false;
  #isInLine = false;
  #isHeld = false;
  #isCounted = true;

  /** True if the run is tracked only because a caller asked for its result after it had paused or ended. */
  hadEnded: boolean;
  /** Set if this coordinator has woken the run before it saw the pause. */
  wakeUp: PendingWakeUp | undefined;
  /** True once this coordinator has stored the end of the run, which no worker then counts. */
  isEndedHere = false;
  /** True while the record is known to hold the permits of all its lines. */
  hasPermits = false;
  /** True if the record may be placed without permits, for example only to be cleaned up. */
  skipsGate = false;
  /** The line whose permit this process has just given to the record. */
  grantedLine: string | undefined;
  /** The place that a worker has asked for, until the record has it. */
  neededPlace: Place | undefined;
  /** Set if the record has left its line while it was being read or parked. */
  mustReread = false;
  /** Whether a caller in this process waits for the run's end or events. */
  isFollowed = false;
  /** See `BoundRequest.refusal`. After a crash, the run is placed like any other. */
  refusal: ErrorValue | undefined;
  /** If so, `record` shows the run as queued although the store has it as running, even before its worker has accepted it. */
  wasClaimedAtAdmission = false;
  /** Whether an attach asks the worker if the run is waiting for its children. */
  wantsWaitingState = false;

  /** `keepsPayload` is for a run whose worker may be unable to read the input from the store. */
  constructor(record: RunRecord, backlog: BacklogStats, keepsPayload: boolean = false) {
    this.hadEnded = isTerminal(record.state.status);
    this.#keepsPayload = keepsPayload;
    this.#fullSpec = record.spec.input.length > 0 || keepsPayload ? record.spec : undefined;
    this.updateRecord(record);
    this.#backlog = backlog;
    backlog.enter(this.key);
  }

  get events(): RunEventStream {
    this.#events ??= new RunEventStream(this.runId, (open) => this.#link?.sendFlowControl(this.runId, open));
    return this.#events;
  }

  get phase(): TrackedPhase {
    return this.#phase;
  }

  /** The record as this coordinator last read or wrote it. */
  get record(): RunSummary {
    return this.#record;
  }

  /** The spec with its input and settings, until `releasePayload` drops it. */
  get fullSpec(): RunSpec | undefined {
    return this.#fullSpec;
  }

  /** The size of the input and settings, which every read of the record loads. */
  get payloadBytes(): number {
    return this.#payloadBytes;
  }

  get runId(): string {
    return this.#record.spec.runId;
  }

  get key(): string {
    return keyOf(this.#record.spec);
  }

  get end(): Promise<RunEnd> {
    return this.#result.promise;
  }

  get #result(): PromiseWithResolvers<RunEnd> {
    this.#resolvers ??= Promise.withResolvers();
    return this.#resolvers;
  }

  get link(): WorkerLink | undefined {
    return this.#link;
  }

  /** The latest assignment proposed to the peers. */
  get proposal(): Promise<Assignment> | undefined {
    return this.#proposal;
  }

  /** The code of the error that stopped the last attempt. */
  get lastErrorCode(): string | undefined {
    return this.#lastErrorCode;
  }

  /** The number of consecutive failures, which determines the backoff before the next placement. */
  get placementFailures(): number {
    return this.#placementFailures;
  }

  get avoidedWorkers(): ReadonlySet<string> | undefined {
    return this.#avoidedWorkers;
  }

  /** True if events were requested after the attempt had started, so earlier ones must be read from the store. */
  get attachedMidRun(): boolean {
    return this.#attachedMidRun;
  }

  /** Whether this coordinator has sent the current attempt to a worker. */
  get wasDispatched(): boolean {
    return this.#dispatchedAttempt === this.#record.state.attempt;
  }

  /** True once a caller has asked for the final state. */
  get wantsOutput(): boolean {
    return this.#wantsOutput;
  }

  get settings(): StreamSettings {
    return this.#settings;
  }

  /** Returns the milliseconds until the run's deadline, or infinity if it has none. */
  remainingMs(clock: Clock): number {
    if (this.#record.spec.deadlineMs === undefined) return Number.POSITIVE_INFINITY;
    // If the admitting process's clock was ahead, the result could exceed what the wire format allows.
    return Math.min(Number.MAX_SAFE_INTEGER, timeoutMsOf(this.#record) - clock.wallMs());
  }

  subscribe(kinds: readonly EventKind[], options: SubscriptionOptions = {}): RunHandle {
    this.isFollowed ||= kinds.length > 0;
    this.#wantsOutput ||= options.output ?? true;
    const subscription = (kinds.length > 0 ? this.events : noEvents).subscribe(kinds, options);
    if (workerlessPhases.has(this.#phase)) this.#events?.endBacklog();
    return new TrackedRunHandle(this, subscription);
  }

  /** Asks the run's worker for every event kind that has a subscriber. Returns false if the link cannot send. */
  requestEvents(): boolean {
    this.#attachedMidRun = true;
    return (
      this.#link?.attach(this.runId, this.#record.state.attempt, this.events.kinds, this.wantsWaitingState) ?? false
    );
  }

  updateRecord(record: RunRecord): void {
    const { spec } = record;
    const { durability = "sync", subgraphs = false, keepStoppedText = "none" } = settingsOf(spec);
    if (this.#record && record.state.woken?.attempt !== this.#record.state.woken?.attempt) this.#forgetPausedWork();
    this.hadEnded &&= isTerminal(record.state.status);
    this.#record = summarizeRun(record);
    this.#settings = spec.settings ? { durability, subgraphs, keepStoppedText } : noSettings;
    this.#payloadBytes = spec.input.length > 0 ? payloadBytesOf(spec) : assumedPayloadBytes;
    if (spec.input.length > 0) this.#fullSpec &&= spec;
  }

  /** The run has paused and woken without this coordinator seeing the pause, so its callers follow it into the next attempt. */
  #forgetPausedWork(): void {
    this.hasPermits = this.skipsGate = this.wasClaimedAtAdmission = false;
    this.#dispatchedAttempt = this.#placementFailures = 0;
    this.#handoffSinceMs = undefined;
  }

  /** Drops the input and settings of a run that has to wait. Its worker gets them from the store with its claim. */
  releasePayload(): void {
    if (!this.#keepsPayload) this.#fullSpec = undefined;
  }

  get streamProgress(): StreamProgress | undefined {
    return this.#events?.progress;
  }

  /**
   * Ends the current subscriptions if a failover has put the record behind the events that were received before it was read.
   * The run would give their commit numbers and epochs to other events, which subscribers would take for duplicates (P32).
   */
  endLostStream({ state, headSeq }: RunRecord, { attempt, seq }: StreamProgress): void {
    const lastClaimed = state.status === "queued" ? state.attempt - 1 : state.attempt;
    if (isTerminal(state.status) || (headSeq >= seq && lastClaimed >= attempt)) return;
    this.#events?.close(lostEventsError(this.runId));
    this.#events = undefined;
  }

  /** Enters `checking` to read the record again. Leaving `placed` starts the measurement of hand-off latency. */
  startReconciling(nowMs: number): void {
    if (this.#phase === "placed") this.#handoffSinceMs = nowMs;
    this.#events?.markDisconnected();
    this.#enter("checking");
    this.#dispatchSpan?.end();
  }

  /** Enters `checking` while the run's failure is written, so that nothing else places or expires it. */
  startFailing(): void {
    this.#enter("checking");
  }

  /** Enters `waiting` because another coordinator or an unreachable worker is handling the run. */
  waitForOwner(): void {
    this.#enter("waiting");
    this.releasePayload();
  }

  /** Enters `waiting` because the record is in a line. It then counts against no limit of the queue. */
  waitInLine(): void {
    this.#isInLine = true;
    this.hasPermits = false;
    this.#link = undefined;
    this.waitForOwner();
  }

  /** Enters `waiting` because a paused run holds the thread. It then counts against no limit of the queue. */
  waitBehindPause(): void {
    this.#isHeld = true;
    this.waitForOwner();
  }

  get isHeld(): boolean {
    return this.#isHeld;
  }

  /** Whether the record has yet to pass the gate before it is placed. */
  get mustPassGate(): boolean {
    return !this.hasPermits && !this.skipsGate && this.#record.active && placesOf(this.#record).length > 0;
  }

  get isInLine(): boolean {
    return this.#isInLine;
  }

  /** Enters `queued`, or `waiting` if an earlier run holds the thread. */
  enqueue(nowMs: number): void {
    this.#link = undefined;
    this.#enter(this.#record.active ? "queued" : "waiting");
    if (this.#record.active) this.#queuedSinceMs ??= nowMs;
  }

  propose(proposal: Promise<Assignment>): void {
    this.#enter("proposed");
    this.#proposal = proposal;
  }

  /** Enters `placed` after the current attempt was sent to a worker. */
  markDispatched(link: WorkerLink, span: Span, nowMs: number): DispatchLatency {
    const { state, headSeq } = this.#record;
    const { attempt } = state;
    const hasStarted = hasStartedSinceWakeUp(state);
    const latency = {
      queuedMs: nowMs - (this.#queuedSinceMs ?? nowMs),
      handoffMs: this.#handoffSinceMs === undefined ? undefined : nowMs - this.#handoffSinceMs,
    };
    // The previous attempt may have ended without a hand-off by this coordinator, for example in a drain.
    if (this.#dispatchedAttempt < attempt) this.events.retract(this.#dispatchedAttempt);
    this.#dispatchedAttempt = attempt;
    this.#queuedSinceMs = undefined;
    this.#attachedMidRun = false;
    this.#dispatchSpan = span;
    this.#placeOn(link);
    if (state.woken && !hasStarted) this.events.startAtWakeUp(headSeq);
    // An earlier attempt may have made commits whose events never arrived.
    this.events.setBehind(hasStarted || (state.woken !== undefined && this.events.deliveredSeq < headSeq));
    this.events.markDispatched(!hasStarted);
    this.events.resendBackpressure();
    return latency;
  }

  /** Enters `placed` for an attempt that is already executing. Returns false if the link cannot send. */
  attachTo(link: WorkerLink): boolean {
    this.#placeOn(link);
    if (!this.requestEvents()) return false;
    this.events.resendBackpressure();
    return true;
  }

  recordPlacementFailure(workerToAvoid?: string): void {
    this.#placementFailures++;
    if (workerToAvoid !== undefined) this.#avoidedWorkers = new Set(this.#avoidedWorkers).add(workerToAvoid);
  }

  recordProposalFailure(): void {
    this.#proposal = undefined;
    this.recordPlacementFailure();
  }

  recordAttemptFailure(code: string | undefined, workerToAvoid: string | undefined): void {
    // An avoided worker is chosen only when no other is left, so the others get another chance.
    if (workerToAvoid !== undefined && this.#avoidedWorkers?.has(workerToAvoid)) this.#avoidedWorkers.clear();
    this.#lastErrorCode = code;
    this.recordPlacementFailure(workerToAvoid);
  }

  resetBackoff(): void {
    this.#placementFailures = 0;
  }

  /** Enters `ended` with the run's result. */
  finish(end: RunEnd): void {
    this.events.flush(this.#phase === "placed" ? { worker: { attempt: end.attempt, hasEnded: true } } : {});
    this.#result.resolve(end);
    this.#close();
  }

  /** Enters `ended` because this process can no longer observe the run, which may continue elsewhere. */
  fail(error: AgentmaticError): void {
    // An adopted run has no local caller, so its rejection would be unhandled.
    this.end.catch(() => undefined);
    this.#result.reject(error);
    this.#close(error);
  }

  #close(error?: AgentmaticError): void {
    this.#enter("ended");
    this.#dispatchSpan?.end();
    this.events.close(error);
  }

  #placeOn(link: WorkerLink): void {
    this.#enter("placed");
    if ((this.settings.keepStoppedText ?? "none") !== "none") this.events.keepUncommitted();
    this.#link = link;
    this.#handoffSinceMs = undefined;
  }

  #enter(phase: TrackedPhase): void {
    if (this.#phase === "ended") return;
    this.#isInLine &&= phase === "waiting" || phase === "checking";
    this.#isHeld &&= phase === "waiting" || phase === "checking";
    const isCounted = backlogPhases.has(phase) && !this.#isInLine && !this.#isHeld;
    if (this.#isCounted && !isCounted) this.#backlog.leave(this.key);
    if (isCounted && !this.#isCounted) this.#backlog.enter(this.key);
    this.#isCounted = isCounted;
    this.#phase = phase;
    if (workerlessPhases.has(phase)) this.#events?.endBacklog();
  }
}

/**
 * Creates the promise behind `end` on first use. Callers spread handles, so `end` is an own property. All handles share
 * its getter: V8 allocates each new getter in the old generation, from where it keeps an ended run alive until a full collection.
 */
class TrackedRunHandle implements RunHandle {
  static readonly #endProperty: PropertyDescriptor = {
    enumerable: true,
    configurable: true,
    get(this: TrackedRunHandle) {
      this.#run.isFollowed = true;
      return this.#run.end;
    },
  };

  readonly #run: TrackedRun;
  readonly runId: string;
  readonly events: RunHandle["events"];
  readonly backlog: RunHandle["backlog"];
  declare readonly end: Promise<RunEnd>;

  constructor(run: TrackedRun, { events, backlog }: Pick<RunHandle, "events" | "backlog">) {
    this.#run = run;
    this.runId = run.runId;
    this.events = events;
    this.backlog = backlog;
    Object.defineProperty(this, "end", TrackedRunHandle.#endProperty);
  }
}

const decodedSettings = new WeakMap<Uint8Array, RunSettings>();

/** Decodes a run's settings once. Corrupt settings count as none here, because the worker reports them. */
function settingsOf({ settings }: RunSpec): RunSettings {
  if (!settings) return {};
  let decoded = decodedSettings.get(settings);
  if (decoded) return decoded;
  try {
    decoded = readSettings(decodeValue(settings));
  } catch {
    decoded = {};
  }
  decodedSettings.set(settings, decoded);
  return decoded;
}
