/** One attempt of a task. It numbers and tracks the interrupts, durable calls and subgraphs that the node starts. */

import { AgentmaticError, invalid } from "../../errors.ts";
import { isPlainObject } from "../../run/request/field-validators.ts";
import { hashJson } from "../../run/request/metadata.ts";
import { type AmbientRun, ambientRun, restoreAmbientRun } from "../../run/residency/ambient-run.ts";
import type { TraceContext } from "../../run/run-record.ts";
import { allowUnhandled } from "../../util/allowed-rejections.ts";
import type { StartedCall, StoredCall, StoredSignatures } from "../durable-calls/call-signature.ts";
import { FailureLog, FailureReplay, restartsSubgraphs } from "../durable-calls/failure-replay.ts";
import type { FailureTracker } from "../durable-calls/failure-tracker.ts";
import type { RunningTasks } from "../durable-calls/running-tasks.ts";
import {
  attemptEndedError,
  type CancellationScope,
  graphEndedError,
  runEndedError,
} from "../execution/cancellation-scope.ts";
import { InfrastructureError } from "../execution/infrastructure-error.ts";
import type { ActivityListener, RunScope, TaskLocation } from "../execution/run-scope-types.ts";
import type { Plan } from "../graph/execution-plan.ts";
import {
  type CallOptions,
  checkPositionalTask,
  internalTasks,
  withTaskDefaults,
} from "../graph/nodes/durable-task-options.ts";
import type { Callee } from "../graph/nodes/function-identity.ts";
import {
  type GraphInterrupt,
  type InterruptOptions,
  isGraphInterrupt,
  type Nestable,
  type NodeContext,
} from "../graph/nodes/node-context.ts";
import { isThenable } from "../graph/standard-schema.ts";
import { type InterruptLocation, type InterruptSite, resumeOrInterrupt } from "../interrupts/interrupt.ts";
import { type ApprovalDetails, ToolApprovals } from "../interrupts/tool-approvals.ts";
import type { TimeoutScope } from "../policy/timeout.ts";
import { CallTimingTracker } from "../replay/call-tracing/call-timing.ts";
import { noteResumedRun } from "../replay/call-tracing/shared-queue-watch.ts";
import { captureTrace, fullTraceFrames } from "../replay/call-tracing/stack-trace.ts";
import { LoadingReplay } from "../replay/loading-replay.ts";
import { checkpointIdPrefix } from "../state/in-memory-snapshot.ts";
import { isNamespaceWithin, originalTaskId, subgraphNamespaces } from "../subgraphs/namespaces.ts";
import type { CallIdentity, CallKind, CallRequest, Outcome, Replay, Slot } from "./call-types.ts";
import { currentAttempt } from "./current-attempt.ts";
import type { Task } from "./plan-superstep-tasks.ts";

export type ContextTask = Pick<Task, "id" | "index" | "path" | "isErrorHandler"> & {
  readonly node: { readonly name: string };
};

export interface IdentifiedCall extends CallOptions, Omit<Identity, "owner" | "slot"> {
  /** The call's `id`, after evaluating a function. */
  readonly givenId?: string | undefined;
  /** See `internalTasks`. */
  readonly isInternal?: boolean;
}

type Call = CallRequest<TaskAttempt>;
type Identity = CallIdentity<TaskAttempt>;

interface UnansweredQuestion {
  readonly call: Call;
  readonly thrown: GraphInterrupt;
}

/** Runs durable calls. All tasks of a superstep share one instance, because few tasks make any calls. */
export interface DurableCalls {
  call(
    from: Pick<TaskAttemptOptions, "task" | "trace">,
    parent: TaskAttempt,
    slot: Slot,
    options: IdentifiedCall,
    args: readonly unknown[],
    work: () => unknown,
  ): Promise<unknown>;
  /** Returns the record with this ID, if an earlier attempt or run stored one. */
  stored(id: string): StoredCall | undefined;
  /** Lists the IDs of the records directly inside a task. */
  storedInside(taskId: string): readonly string[];
  signaturesOf(sequenceId: string): StoredSignatures;
  /** Stores the signatures of calls that have no result here: unfinished tasks, and subgraphs. */
  saveSignatures(path: string, calls: readonly StartedCall[]): Promise<void>;
  readonly failureTracker: FailureTracker;
  /** Present for the nodes of a superstep. */
  readonly runningTasks?: RunningTasks;
  /** For a superstep, how many of its nodes have not ended. */
  readonly runningNodeCount?: number;
  /** Counts a failed attempt of a task or durable call, and persists the count. */
  countFailure(task: ContextTask): Promise<void>;
  /** Whether the task has ended. */
  isOver(task: ContextTask): boolean;
}

export interface TaskAttemptOptions {
  readonly scope: RunScope;
  readonly location: TaskLocation;
  readonly task: ContextTask;
  readonly retryAttempt: number;
  readonly trace: TraceContext | undefined;
  /** For a durable call: the node that contains it, the attempt that made the call, its slot there, and its arguments. */
  readonly within?: {
    readonly node: string;
    readonly slot: Slot;
    readonly attempt: TaskAttempt;
    readonly args: readonly unknown[];
  };
  /** Set for a durable call with an `id`, and for the calls inside it. */
  readonly hasId?: boolean;
  /** For a part of a task that is retried on its own: the attempt of the whole task. */
  readonly whole?: TaskAttempt;
  readonly calls: DurableCalls;
  /** Present in a graph with `replay: "named"`. */
  readonly createNamedReplay?: (attempt: TaskAttempt) => Replay<TaskAttempt>;
  readonly previous?: unknown;
  /** The state at the start of the superstep. It lets a tool call read the conversation without storing a copy. */
  readonly state?: Readonly<Record<string, unknown>>;
}

export interface AttemptPolicies {
  readonly timeout?: TimeoutScope | undefined;
  readonly canBeRetried?: boolean;
}

const noop = () => undefined;

/** The frames of the engine, the few that `stored-site.ts` stores, and those of the event loop, whose number varies. */
const siteFrames = 16;

/** The attempt whose function is executing synchronously. */
let executing: TaskAttempt | undefined;

/**
 * Only these transitions change whether an attempt has ended:
 *
 * - `startFunction` and `finishFunction` enclose each function of a node.
 * - `replace` leaves a task to the same call of its caller's retry.
 * - `park` leaves further calls to the next replay, and `suspend` ends the function from outside.
 * - `cutOff` refuses further calls. `abandon` also waits for the subgraphs to stop, and `fail` also counts the failure.
 * - `loseCall` keeps the function's result from being stored.
 */
export class TaskAttempt<Context extends NodeContext = NodeContext> {
  readonly options: TaskAttemptOptions;
  /** The `ctx` argument that user code receives. */
  readonly context: Context;
  readonly failures: FailureLog = new FailureLog();
  readonly timing: CallTimingTracker = new CallTimingTracker();
  #input: unknown;
  #timeout: TimeoutScope | undefined;
  #canBeRetried: boolean;
  #hasRetryPolicy = false;
  #retractMessages: (() => void) | undefined;
  #replay: Replay<TaskAttempt> | undefined;
  /** Stands in for `#replay` while a run that is not stored loads it. */
  #loadingReplay: Replay<TaskAttempt> | undefined;
  #approvals: ToolApprovals | undefined;
  #positions: Record<CallKind, number> = { task: 0, subgraph: 0, wait: 0 };
  #functionEnd: Promise<void> | undefined;
  #calledGraphs: Set<unknown> | undefined;
  #unansweredQuestions: UnansweredQuestion[] | undefined;
  #omitsNextSite = false;
  #taskCount = 0;
  #callCount = 0;
  #runningChildren = 0;
  readonly #ambientRun: AmbientRun | undefined = ambientRun();
  #thrown: unknown;
  /** Rejects the innermost call of `runSuspendable`. */
  #reject: ((thrown: unknown) => void) | undefined;
  #labels: Set<string> | undefined;
  #resumedCount = 0;
  #children: Promise<unknown>[] | undefined;
  readonly #subgraphs: Promise<unknown>[] = [];
  /** Cancels the work that this attempt started. Exists while `#activeChildren` is positive. */
  #childScope: CancellationScope | undefined;
  #activeChildren = 0;
  #hasReturned: boolean | undefined;
  #abandoned = false;
  #isReplaced = false;
  #hasLostCall = false;
  /** Present once the attempt is parked. */
  #onContinued: (() => void) | undefined;
  /** Only the outermost attempt keeps this. */
  #hasCancelledCall = false;

  constructor(options: TaskAttemptOptions, createContext: (attempt: TaskAttempt) => Context) {
    this.options = options;
    this.#canBeRetried = this.outer?.canBeRetried === true;
    this.#input = this.parent?.input;
    this.context = createContext(this);
  }

  get taskId(): string {
    return this.options.task.id;
  }

  get isNamed(): boolean {
    return this.options.createNamedReplay !== undefined;
  }

  /** The input of the node. */
  get input(): unknown {
    return this.#input;
  }

  get timeout(): TimeoutScope | undefined {
    return this.#timeout;
  }

  /** Whether this attempt, or one that encloses it, has a retry policy. */
  get canBeRetried(): boolean {
    return this.#canBeRetried;
  }

  /** The attempt number of the innermost task, tool or node that has a retry policy. */
  get policyAttempt(): number {
    return this.#hasRetryPolicy ? this.options.retryAttempt : (this.outer?.policyAttempt ?? this.options.retryAttempt);
  }

  /** Absent until it is first used. An attempt that cannot be repeated needs it only for children. */
  get replay(): Replay<TaskAttempt> | undefined {
    return this.#replay;
  }

  /** The next position of each kind of call. */
  get positions(): Readonly<Record<CallKind, number>> {
    return this.#positions;
  }

  /** Resolves when the attempt's latest async function has returned or thrown. */
  get functionEnd(): Promise<void> | undefined {
    return this.#functionEnd;
  }

  /** On a node's attempt: the graphs that it and its tasks have invoked, or were refused. */
  get calledGraphs(): ReadonlySet<unknown> | undefined {
    return this.#calledGraphs;
  }

  /** The calls of `ctx.interrupt` that have thrown. The function can pass only one of them on. */
  get unansweredQuestions(): readonly UnansweredQuestion[] | undefined {
    return this.#unansweredQuestions;
  }

  /** How many tasks, subgraphs, questions and waits the function has called, whether or not they were replayed. */
  get callCount(): number {
    return this.#callCount;
  }

  /** How many of `children` have not settled. */
  get runningChildren(): number {
    return this.#runningChildren;
  }

  /** The ID that this task had in the first attempt of its parent task, which keeps idempotency keys stable. */
  get firstTaskId(): string {
    const { location, within } = this.options;
    const prefix = location.original && within && `${within.attempt.taskId}/${within.slot}`;
    if (!prefix || !this.taskId.startsWith(prefix)) return originalTaskId(location, this.taskId);
    return `${within.attempt.firstTaskId}/${within.attempt.firstSlot("task", within.slot)}${this.taskId.slice(prefix.length)}`;
  }

  firstSlot(kind: CallKind, slot: Slot): Slot {
    return this.#replay?.firstSlot?.(kind, slot) ?? slot;
  }

  /** The enclosing attempt in the same graph. */
  get parent(): TaskAttempt | undefined {
    return this.options.whole ?? this.options.within?.attempt;
  }

  /** The attempt of the node. */
  get root(): TaskAttempt {
    return this.parent?.root ?? this;
  }

  /** The enclosing attempt, also across graphs. */
  get outer(): TaskAttempt | undefined {
    return (
      this.parent ??
      (this.options.scope.parentContext as { readonly taskAttempt?: TaskAttempt } | undefined)?.taskAttempt
    );
  }

  /** The attempt of the root graph's node. */
  get outermost(): TaskAttempt {
    return this.outer?.outermost ?? this;
  }

  get signal(): AbortSignal {
    return this.#timeout?.signal ?? this.parent?.signal ?? this.options.scope.cancellation.signal;
  }

  /** How many interrupts returned a resume value, including those of durable calls and subgraphs. */
  get resumedCount(): number {
    return this.#resumedCount;
  }

  /** The durable calls and subgraphs that this attempt started. */
  get children(): readonly Promise<unknown>[] | undefined {
    return this.#children;
  }

  /** Whether the attempt's error makes its retry restart completed subgraphs. */
  get restartsSubgraphs(): boolean {
    return restartsSubgraphs(this.#thrown);
  }

  /** True until the attempt's function reaches its first `await`. */
  get isExecuting(): boolean {
    return executing === this;
  }

  /** Whether the attempt's function, or a node's latest edge, returned before its graph was stopped. Undefined until it is called. */
  get hasReturned(): boolean | undefined {
    return this.#hasReturned;
  }

  get hasLostCall(): boolean {
    return this.#hasLostCall;
  }

  get isParked(): boolean {
    return this.#onContinued !== undefined;
  }

  get isAbandoned(): boolean {
    return this.#abandoned;
  }

  /** True once the engine no longer waits for this attempt's result. */
  get isOver(): boolean {
    const { scope, calls, task } = this.options;
    return this.#abandoned || scope.cancellation.stopped || (this.parent?.isOver ?? calls.isOver(task));
  }

  /** Implements `ctx.interrupt`. */
  interrupt<Answer>(value: unknown, options?: InterruptOptions<Answer>): Answer {
    const call = this.#request("wait", "interrupt", [value], options?.id);
    const { caller } = this;
    const ask = (identity: Identity) => {
      try {
        return resumeOrInterrupt(caller.#interruptSite(caller.locateInterrupt(call, identity)), value, options);
      } catch (thrown) {
        caller.#unansweredQuestions ??= [];
        if (isGraphInterrupt(thrown)) caller.#unansweredQuestions.push({ call, thrown });
        throw thrown;
      }
    };
    const replay = caller.#openReplay();
    return replay ? replay.ask(call, ask) : ask(caller.#identify(call));
  }

  /** Runs a durable wait. `run` gets the site of each of the wait's `width` interrupts. */
  wait<T>(
    { name, args, id, width = 1 }: Pick<Call, "name" | "args" | "id" | "width">,
    run: (siteAt: (offset: number) => InterruptSite) => Promise<T>,
  ): Promise<T> {
    const call = { ...this.#request("wait", name, args, id), width };
    const { caller } = this;
    return caller.#call(call, (identity) => {
      const work = run((offset) => caller.#interruptSite(caller.locateInterrupt(call, identity, offset)));
      // A durable call passes on only its first interrupt, but concurrent waits must all start now.
      if (!caller.isNamed)
        for (let attempt = caller.parent; attempt; attempt = attempt.parent) void attempt.trackChild(work);
      return work;
    });
  }

  /**
   * An interrupt's ID starts with that of the task whose `ctx` raised it. A fork or a state update can then still deliver the
   * answer, although it restarts the task's durable calls.
   */
  locateInterrupt({ contextOwner }: Call, { owner, slot }: Identity, offset = 0): InterruptLocation {
    const locate = (contextId: string, ownerId: string, at: Slot) => {
      const path = ownerId.slice(contextId.length) + (typeof at === "string" ? `/${at}` : "");
      return { taskId: contextId + (path && `!${path}`), index: (typeof at === "string" ? 0 : at) + offset };
    };
    const first = locate(contextOwner.firstTaskId, owner.firstTaskId, owner.firstSlot("wait", slot));
    return {
      scope: this.options.scope,
      first,
      ...locate(contextOwner.taskId, owner.taskId, slot),
    };
  }

  /** Lets the engine's own sequential code make a call after plain I/O, as a tool call does after parsing its input. */
  continueInOrder(): void {
    if (this.#needsReplay) this.timing.extendTurn();
  }

  get #needsReplay(): boolean {
    return !this.isNamed && (this.#canBeRetried || this.options.scope.openReplay !== undefined);
  }

  /** See `RunScope.callerTools`. */
  get callerTools(): Plan["tools"] {
    return this.options.scope.callerTools?.();
  }

  /** The first durable call of this task, if an earlier execution finished it. */
  get firstStoredCall(): ReturnType<DurableCalls["stored"]> {
    return this.options.calls.stored(`${this.taskId}/0`);
  }

  // Agents that were bundled with earlier releases call the next five members.

  get approvalRequested(): boolean {
    return this.storedApprovals.length > 0;
  }

  get storedApprovals(): ToolApprovals["stored"] {
    return this.#toolApprovals.stored;
  }

  requestApproval<Answer>(request: unknown, options: InterruptOptions<Answer>, ...details: ApprovalDetails): Answer {
    return this.#toolApprovals.request(request, options, ...details);
  }

  rejectApproval(issue: string): Error {
    return this.#toolApprovals.reject(issue);
  }

  /** @deprecated Use `omitNextSite`. */
  set omitsNextSite(omits: boolean) {
    if (omits) this.omitNextSite();
  }

  /** Lets an agent repeat a stored call from another statement, which a replay would otherwise report. */
  omitNextSite(): void {
    this.#omitsNextSite = true;
  }

  get #toolApprovals(): ToolApprovals {
    this.#approvals ??= new ToolApprovals(this, (location) => this.#interruptSite(location));
    return this.#approvals;
  }

  #interruptSite(location: InterruptLocation): InterruptSite {
    const persisting = this.failures.persist();
    if (persisting) void this.trackChild(persisting);
    const onResumed = () => this.#countResume();
    return { ...location, node: this.options.task.node.name, plan: this.options.location.plan, onResumed };
  }

  #countResume(): void {
    this.#resumedCount++;
    if (this.parent) this.parent.#countResume();
    else this.options.scope.parentTask?.resumed();
  }

  /** Implements `ctx.task`. */
  runDurableCall(
    options: CallOptions,
    args: readonly unknown[],
    run: (...args: unknown[]) => unknown,
  ): Promise<unknown> {
    const id = typeof options.id === "function" ? options.id(...args) : options.id;
    if (id === undefined && options.id) throw invalid(`task "${options.name}": id`, "must return a non-empty string");
    if (!this.isNamed) checkPositionalTask(options);
    const { taskDefaults } = this.options.location.plan;
    const isInternal = internalTasks.has(run);
    const effective = taskDefaults && !isInternal ? withTaskDefaults(options, taskDefaults) : options;
    const request = this.#request("task", options.name, args, id, run);
    const call = options.concurrency ? { ...request, concurrency: options.concurrency } : request;
    return this.caller.#call(call, ({ owner, slot, ...checks }) => {
      // A retry may have reached the same call, which must not run twice.
      if (owner.#abandoned || this.#abandoned) return Promise.reject(attemptEndedError());
      const identified = { ...effective, ...checks, givenId: id, isInternal };
      return owner.options.calls.call(owner.options, owner, slot, identified, args, () => run(...args));
    });
  }

  /** Implements `ctx.invoke`. */
  invokeSubgraph({ plan: given, subgraphState, own }: Nestable, givenInput: unknown, id?: string): Promise<unknown> {
    const plan = given as Plan;
    // The caller continues before the subgraph reads its input.
    const input = !plan.functional && isPlainObject(givenInput) ? { ...givenInput } : givenInput;
    this.noteCalledGraph(plan);
    // Release 0.3 has stored hashes of the input alone.
    const context = this.options.scope.isStrict && own && "context" in own ? [own.context] : [];
    const call = {
      ...this.#request("subgraph", plan.name, [input, ...context], id, plan),
      sharesState: subgraphState === "thread",
    };
    return this.caller.#call(call, ({ owner, ...identity }) =>
      this.#abandoned
        ? Promise.reject(attemptEndedError())
        : owner.runSubgraph(plan, subgraphState, input, own, identity),
    );
  }

  noteCalledGraph(plan: Plan): void {
    const { root } = this;
    root.#calledGraphs ??= new Set();
    root.#calledGraphs.add(plan);
  }

  #request(kind: CallKind, name: string, args: readonly unknown[], id: unknown, run?: Callee): Call {
    if (id !== undefined && (typeof id !== "string" || id === ""))
      throw invalid(`${kind === "wait" ? name : `${kind} "${name}"`}: id`, "must be a non-empty string");
    const { caller } = this;
    const { failures, options } = caller;
    caller.#callCount++;
    const mayRepeatByPosition = !id && (options.retryAttempt > 1 || !options.location.fresh);
    const needsSite = caller.#needsReplay && !this.#omitsNextSite;
    this.#omitsNextSite = false;
    const hasFullTrace = needsSite && (failures.lastId !== undefined || mayRepeatByPosition);
    const isTraced = hasFullTrace || (needsSite && (!id || kind !== "wait"));
    const trace = isTraced ? captureTrace(hasFullTrace ? fullTraceFrames : siteFrames) : undefined;
    return { kind, name, args, id, run, trace, hasFullTrace, contextOwner: this };
  }

  #call<T>(call: Call, start: (identity: Identity) => Promise<T>): Promise<T> {
    this.#abandoned ||= this.#isReplaced;
    const startInRun = (identity: Identity) => this.inRun(() => start(identity));
    return this.#requestReplay()?.call(call, startInRun) ?? this.trackChild(startInRun(this.#identify(call)));
  }

  /**
   * Gives work that was started through `ctx` the residency rule and owner of this run, in whichever async context it was asked for.
   * The readers of stack traces know this method by its name.
   */
  inRun<T>(body: () => T): T {
    return restoreAmbientRun(this.#ambientRun, body);
  }

  /** Call this when user code reads the attempt's idempotency key. */
  checkKey(): void {
    if (!this.isNamed && this.#mayRestart) this.#requestReplay()?.checkKey?.();
  }

  /** Whether this is in a subgraph that has no checkpoints, or whose caller can still fail after it. */
  get #mayRestart(): boolean {
    const { outer } = this.root;
    return !!outer && (!this.options.scope.journal.persists || !!outer.root.#calledGraphs || outer.#mayRestart);
  }

  /** Like `#openReplay`, but begins to load positional replay if a retry needs it. */
  #requestReplay(): Replay<TaskAttempt> | undefined {
    const replay = this.#openReplay();
    return this.#loadingReplay ?? replay ?? (this.#canBeRetried ? this.#loadReplay() : undefined);
  }

  /** Returns the attempt's replay, and creates it on first use. */
  attachReplay(create: (attempt: TaskAttempt) => Replay<TaskAttempt>): Replay<TaskAttempt> {
    this.#replay ??= create(this);
    return this.#replay;
  }

  openNamedReplay(): Replay<TaskAttempt> | undefined {
    const { createNamedReplay } = this.options;
    return createNamedReplay ? this.attachReplay(createNamedReplay) : this.#replay;
  }

  #openReplay(): Replay<TaskAttempt> | undefined {
    return this.openNamedReplay() ?? this.options.scope.openReplay?.<TaskAttempt>(this);
  }

  #loadReplay(): Replay<TaskAttempt> | undefined {
    const loading = this.options.scope.loadReplay?.();
    if (!(loading instanceof Promise)) return loading?.<TaskAttempt>(this);
    const positions = { ...this.#positions };
    const loaded = loading.then((openReplay) => {
      // The replay gives the calls since then the same identities again.
      Object.assign(this.#positions, positions);
      this.#labels = this.#loadingReplay = undefined;
      return openReplay<TaskAttempt>(this);
    });
    this.#loadingReplay = new LoadingReplay(loaded, this.timing, (call) => this.#identify(call));
    return this.#loadingReplay;
  }

  /** Identifies a call that nothing can repeat. */
  #identify(call: Call): Identity {
    const slot = call.id === undefined ? this.takePosition(call) : this.takeLabel(call);
    if (slot === undefined) throw invalid("id", "was already used by an earlier call of this name");
    return { owner: this, slot };
  }

  takePosition({ kind, width = 1 }: Call): number {
    return this.skipPositions(kind, width);
  }

  /** Returns the first of the positions. */
  skipPositions(kind: CallKind, count = 1): number {
    this.#positions[kind] += count;
    return this.#positions[kind] - count;
  }

  /** Counts a durable call, and returns how many the attempt has made. */
  countTask(): number {
    return ++this.#taskCount;
  }

  /** Returns the slot of a call with an `id`. That is hashed, because task IDs are not encrypted. */
  labelOf({ kind, name, args, id }: Call): string {
    return `id-${hashJson([kind, name, kind === "wait" && name === "waitForSignal" ? String(args[0]) : "", id!], 24)}`;
  }

  hasLabel(label: string): boolean {
    return this.#labels?.has(label) === true;
  }

  /** Returns undefined if an earlier call had the same `id`. */
  takeLabel(call: Call): string | undefined {
    const label = this.labelOf(call);
    this.#labels ??= new Set();
    return this.#labels.has(label) ? undefined : this.#labels.add(label) && label;
  }

  /** Runs a subgraph node, or a graph passed to `ctx.invoke`. */
  runSubgraph(
    plan: Plan,
    state: Nestable["subgraphState"],
    input: unknown,
    overrides?: Nestable["own"],
    { slot, onStart, restarts = 0 }: Omit<Identity, "owner"> = { slot: this.skipPositions("subgraph") },
  ): Promise<unknown> {
    if (this.#abandoned) return Promise.reject(attemptEndedError());
    const { scope, location, task, trace, retryAttempt, within, calls } = this.options;
    const position = this.#positionOf("subgraph", slot, "now");
    const node = within?.node ?? task.node.name;
    const parentTask: ActivityListener = {
      heartbeat: () => this.heartbeat(),
      progress: () => this.progress(),
      pauseIdleTimeout: (wait) => this.pauseIdleTimeout(wait),
      resumed: () => this.#countResume(),
    };
    const writeLocation = {
      ns: location.ns,
      checkpointId: location.checkpointId,
      taskId: `${task.id}/g${position}`,
      path: task.path,
    };
    const failureCount = this.failureCount + restarts;
    const work = scope.runSubgraph({
      scope: { ...scope, cancellation: this.acquireChildScope(), parentTask, parentContext: this.context },
      plan,
      state,
      input,
      overrides,
      onStart,
      // Without a checkpointer calls share no state, so each needs its own namespace.
      ...subgraphNamespaces(
        location,
        scope.journal.persists ? state : "call",
        node,
        task.index,
        position,
        this.#positionOf("subgraph", slot, "first"),
      ),
      caller: this.firstTaskId,
      checkpointPrefix: checkpointIdPrefix(location.checkpointId) || scope.runId,
      failureCount: location.original?.failureCount
        ? `${location.original.failureCount}.${failureCount}`
        : failureCount,
      fresh: state !== "thread" && location.fresh && retryAttempt === 1,
      trace,
      failureReplay: new FailureReplay({
        scope,
        failureTracker: calls.failureTracker,
        catcher: this,
        location: writeLocation,
        name: plan.name,
      }),
    });
    const release = () => this.releaseChildScope();
    work.then(release, release);
    this.#trackSubgraph(work);
    return work;
  }

  /** Whether the task or subgraph in this slot has run the graph with this namespace, at any depth. */
  isNamespaceOfCall(ns: string, slot: Slot): boolean {
    const { location, task, within } = this.options;
    const position = this.#positionOf("subgraph", slot, "now");
    return isNamespaceWithin(ns, location, within?.node ?? task.node.name, task.index, position);
  }

  #trackSubgraph(work: Promise<unknown>): void {
    this.#subgraphs.push(work);
    if (this.parent) this.parent.#trackSubgraph(work);
  }

  /** How often this task and the attempts that enclose it have failed. Named replay restarts no subgraph, so it counts none. */
  get failureCount(): number {
    if (this.isNamed) return 0;
    const { calls, within } = this.options;
    return calls.failureTracker.failureCount(this.taskId) + (within ? within.attempt.failureCount : 0);
  }

  /** Identifies a durable call or subgraph within the node, either now or in the first invocation of a restarted subgraph. */
  #positionOf(kind: CallKind, slot: Slot, when: "now" | "first"): string {
    const { within, task } = this.options;
    const index = when === "now" ? slot : this.firstSlot(kind, slot);
    // The suffix of a task's ID is not part of its position.
    if (within) return `${within.attempt.#positionOf("task", within.slot, when).replaceAll("+", "")}.${index}`;
    return task.isErrorHandler ? `~${index}` : String(index);
  }

  /** Records child work, so that its interrupts are reported even if the node never awaits it. */
  trackChild<T>(work: Promise<T>): Promise<T> {
    this.#children ??= [];
    this.#children.push(work);
    this.#runningChildren++;
    const onSettled = () => {
      this.#runningChildren--;
      // A limiter now starts its next job, which is still this attempt's work (`isOwnCall`).
      if (this.root.#calledGraphs && this.isOver) this.timing.extendTurn();
      this.#replay?.onChildSettled?.();
    };
    work.then(onSettled, (thrown: unknown) => {
      this.onCallRejected(thrown);
      if (this.hasOutlivedCaller) this.#abandoned = this.#hasLostCall = true;
      onSettled();
    });
    return work;
  }

  /** Call this before an error of a call reaches the function. Once the attempt is over, it may be a cancellation. */
  onCallRejected(thrown: unknown): void {
    const { cancellation, saver } = this.options.scope;
    const isCancellation =
      thrown === cancellation.reason ||
      thrown instanceof InfrastructureError ||
      AgentmaticError.is(thrown, "Cancelled");
    if (!isCancellation || !this.isOver) return;
    this.outermost.#hasCancelledCall = true;
    // The caller of a run that is not stored gets this very error, and must not lose it.
    if (saver || thrown !== cancellation.root.reason || thrown === runEndedError) allowUnhandled(thrown);
  }

  /** Whether a cancellation has reached any code of the node. A task may have caught it, even through another call's promise. */
  get mayHaveSeenCancellation(): boolean {
    const isAborted = this.#timeout?.signal.aborted || this.options.scope.cancellation.hasAbortedSignal;
    return isAborted || this.#hasCancelledCall || this.outer?.mayHaveSeenCancellation === true;
  }

  /** Whether an enclosing attempt has timed out, or has been replaced by its retry. */
  get hasOutlivedCaller(): boolean {
    const { parent } = this;
    return !!parent && (parent.#abandoned || parent.timeout?.signal.aborted || parent.hasOutlivedCaller);
  }

  /** Calls user code in such a way that `suspend` can end the call from outside. */
  runSuspendable(run: () => unknown): unknown {
    const { waits } = this.options.scope;
    const openReplay = this.isNamed ? undefined : this.options.scope.openReplay;
    // `callUserCode` tracks the functions of a node, and a part is finished only with its whole task.
    const isTaskFunction = this.#hasReturned === undefined && !this.options.whole;
    this.#hasReturned ??= false;
    const noteReturn = (value: unknown) => {
      if (isTaskFunction) this.finishFunction();
      return value;
    };
    let result: unknown;
    this.continueInOrder();
    // A parent may get stuck before its first call.
    (waits?.hasAwaitedChildren && openReplay ? openReplay(this) : this.#replay)?.onStart();
    try {
      result = this.#execute(run);
    } catch (thrown) {
      if (!this.#replay && !this.#loadingReplay) throw thrown;
      result = Promise.reject(thrown);
    }
    const isOutermost = !this.#reject;
    const settle = (outcome: Outcome): Outcome | Promise<Outcome> => {
      const replay = this.#loadingReplay ?? this.#replay;
      if (!replay && isOutermost) this.timing.endTurn();
      return replay?.settle(outcome) ?? outcome;
    };
    // A thenable, such as a query builder, runs only once it is awaited.
    if (isThenable(result)) result = this.#execute(() => Promise.resolve(result));
    const early = result instanceof Promise ? undefined : settle({ value: result });
    if (early && "value" in early) return noteReturn(early.value);
    return new Promise((resolve, reject) => {
      const enclosing = this.#reject;
      const finish = (outcome: Outcome | Promise<Outcome>): void => {
        if (outcome instanceof Promise) return void outcome.then(finish, reject);
        if (this.#reject === reject) this.#reject = enclosing;
        if ("thrown" in outcome) this.#thrown = outcome.thrown;
        if ("thrown" in outcome) reject(outcome.thrown);
        else resolve(noteReturn(outcome.value));
      };
      const onSettled = (outcome: Outcome) => {
        if (this.#reject === reject) this.noteContinued();
        if (openReplay && !this.timing.turnEnd) noteResumedRun(this.options.scope.runId);
        finish(settle(outcome));
      };
      this.#reject = reject;
      if (early) return finish(early);
      // The function may have returned a nested call's own promise, which notes who waits for it.
      this.#functionEnd = this.#execute(() => this.awaitAttemptFunction(result, onSettled));
    });
  }

  /** Bun's stack traces follow an `await`, but not a `then`. Their readers know this method by its name. */
  async awaitAttemptFunction(result: unknown, onSettled: (outcome: Outcome) => void): Promise<void> {
    let outcome: Outcome;
    try {
      outcome = { value: await result };
    } catch (thrown) {
      outcome = { thrown };
    }
    onSettled(outcome);
  }

  #execute<T>(run: () => T): T {
    const outer = executing;
    executing = this;
    try {
      return run();
    } finally {
      executing = outer;
    }
  }

  /** Call this before the attempt's function starts. A tool's attempt gets its timeout after its retry policy. */
  setPolicies({ timeout, canBeRetried = false }: AttemptPolicies): void {
    this.#timeout = timeout;
    this.#canBeRetried ||= canBeRetried;
    this.#hasRetryPolicy ||= canBeRetried;
  }

  setInput(input: unknown): void {
    this.#input = input;
  }

  /** Call this before a node, or one of its edges, is called. */
  startFunction(): void {
    this.#hasReturned = false;
  }

  /** Call this when that function has returned. */
  finishFunction(): void {
    this.#hasReturned = !this.options.scope.cancellation.stopped;
  }

  /** Call this if the caller's retry is running this task too. Only one of them may make calls, since both would take the same positions. */
  replace(): void {
    this.#isReplaced = true;
  }

  /** Call this if the engine may have cancelled or refused a call. A task must not turn that into its stored result by catching it. */
  loseCall(): void {
    this.#hasLostCall = true;
  }

  /** Leaves the function's further calls pending. `onContinued` is called the first time that it still makes one, or ends. */
  park(onContinued: () => void = noop): void {
    this.#onContinued = onContinued;
  }

  noteContinued(): void {
    const onContinued = this.#onContinued;
    this.#onContinued &&= noop;
    onContinued?.();
  }

  /** Registers the function that withdraws the attempt's streamed tokens when it is abandoned. */
  onAbandoned(retractMessages: () => void): void {
    this.#retractMessages = retractMessages;
  }

  /** Makes the attempt's function appear to have thrown. Code of it that is still running can start no more work. */
  suspend(thrown: unknown): void {
    this.#abandoned = true;
    this.#reject?.(thrown);
  }

  /** The result of a call that a parked attempt makes. A rejection would run `catch` blocks, or be unhandled. */
  leaveToReplay(): Promise<never> {
    this.noteContinued();
    return new Promise(() => undefined);
  }

  /** The durable call from within which this attempt's `ctx` is being used, or else this attempt. */
  get caller(): TaskAttempt {
    const current = executing ?? (currentAttempt() as TaskAttempt | undefined);
    for (let attempt = current; attempt; attempt = attempt.parent) if (attempt === this) return current!;
    return this;
  }

  /**
   * Starts an attempt of a part of this task, such as a tool with its own retry policy. Every retry starts from the same
   * counters, so it finds the durable calls, subgraphs and interrupts of the previous one.
   */
  startPart<Part extends NodeContext>(
    attempt: number,
    createContext: (attempt: TaskAttempt) => Part,
  ): TaskAttempt<Part> {
    const retryAttempt = this.options.retryAttempt + attempt - 1;
    const part = new TaskAttempt({ ...this.options, whole: this, retryAttempt }, createContext);
    part.#positions = { ...this.#positions };
    // Interrupts raised only by an earlier attempt are obsolete.
    part.#children = this.#children = [];
    return part;
  }

  /** Refuses further calls, and cancels this attempt's subgraphs. Its running tasks can still store their results. */
  cutOff(): void {
    this.#abandoned = true;
    this.#childScope?.stop(attemptEndedError());
  }

  /** Cancels this attempt's subgraphs and waits for them to stop, because a retry would write to the same checkpoints. */
  async abandon(thrown?: unknown): Promise<void> {
    this.#retractMessages?.();
    this.cutOff();
    await Promise.allSettled(this.#subgraphs);
    if (this.#children) await this.failures.retract(thrown);
  }

  /** Abandons the attempt and counts its failure, so that completed subgraphs run again in the retry. */
  async fail(thrown?: unknown): Promise<void> {
    await this.abandon(thrown);
    if (this.restartsSubgraphs) await this.options.calls.countFailure(this.options.task);
  }

  /** Returns a cancellation scope for child work that ends with this attempt. Pair it with `releaseChildScope`. */
  acquireChildScope(): CancellationScope {
    this.#activeChildren++;
    if (this.#childScope) return this.#childScope;
    const childScope = (this.parent?.acquireChildScope() ?? this.options.scope.cancellation).createChild();
    this.#childScope = childScope;
    const signal = this.#timeout?.signal;
    if (signal?.aborted) childScope.stop(signal.reason);
    else signal?.addEventListener("abort", () => childScope.stop(signal.reason), { once: true });
    return childScope;
  }

  releaseChildScope(): void {
    if (--this.#activeChildren > 0) return;
    // A failed subgraph may leave a node running while other tasks wait for its cache entry.
    this.#childScope?.end(graphEndedError);
    this.#childScope?.release();
    this.#childScope = undefined;
    this.parent?.releaseChildScope();
  }

  /** Reports an explicit heartbeat to the idle timeouts of this attempt and its ancestors. */
  heartbeat(): void {
    this.#timeout?.heartbeat();
    (this.parent ?? this.options.scope.parentTask)?.heartbeat();
  }

  /** Like `heartbeat`, for activity that the engine observed, such as a streamed event. */
  progress(): void {
    this.#timeout?.progress();
    (this.parent ?? this.options.scope.parentTask)?.progress();
  }

  /** Pauses the idle timeouts of this attempt and its ancestors while it waits for slow subscribers. */
  pauseIdleTimeout(wait: Promise<void>): void {
    // The tool timeouts of an agent bundled with release 0.1 lack this method. They have no idle limit.
    this.#timeout?.pauseIdleTimeout?.(wait);
    (this.parent ?? this.options.scope.parentTask)?.pauseIdleTimeout(wait);
  }
}
