/** Implements `ctx.task`. The result of each durable call is stored and replayed when the enclosing task runs again. */

import { AgentmaticError, errorValue } from "../../errors.ts";
import type { TraceContext } from "../../run/run-record.ts";
import { noSpan, type Span } from "../../run/telemetry/tracing/tracing-interface.ts";
import { decodeValue, encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { TaskWrites } from "../../storage/checkpoint/saver.ts";
import { createEvent, isStreamed } from "../events/stream-events.ts";
import { attemptEndedError } from "../execution/cancellation-scope.ts";
import type { RunScope, TaskLocation } from "../execution/run-scope-types.ts";
import { isGraphInterrupt } from "../graph/nodes/node-context.ts";
import { addedIdCaution } from "../replay/replay-warning.ts";
import { applyPolicies } from "../tasks/apply-policies.ts";
import type { Slot } from "../tasks/call-types.ts";
import { isControlFlowException, isLostResult, isReplayRefusal } from "../tasks/control-flow-exceptions.ts";
import { runInTaskContext } from "../tasks/current-attempt.ts";
import { isCutOff } from "../tasks/cut-off-attempts.ts";
import type { ContextTask, DurableCalls, IdentifiedCall, TaskAttempt } from "../tasks/task-attempt.ts";
import { startAttempt } from "../tasks/task-context.ts";
import { tagCallError, tagSubgraphError } from "../tasks/wrap-node-errors.ts";
import {
  type CallSignature,
  callIdPattern,
  type EarlierCall,
  emptySignatures,
  type StoredCall,
  type StoredSignatures,
} from "./call-signature.ts";
import { FailureReplay, restartsSubgraphs, saveOrStopRun } from "./failure-replay.ts";
import type { FailureTracker } from "./failure-tracker.ts";
import { restoreArrayMembers } from "./results/array-members.ts";
import { type EncodedResult, encodeResult } from "./results/encode-result.ts";
import { TaskRetries } from "./retries/task-retries.ts";
import { recordTaskContent, startTaskSpan } from "./start-task-span.ts";
import type { ExecutionReporter, TaskReporter } from "./task-reporter.ts";
import { warnAboutTask } from "./warn-about-task.ts";

export interface DurableCallOptions {
  readonly scope: RunScope;
  readonly location: TaskLocation;
  readonly task: ContextTask;
  readonly results: CallResults;
  readonly failureTracker: FailureTracker;
  readonly trace: TraceContext | undefined;
}

/** A task that makes more calls than this is assumed to be in an endless loop. */
const maxCallsPerTask = 10_000;

/** The results of a superstep's durable calls, both stored ones and those from earlier retries in this process. */
export class CallResults {
  /** The calls that this process has started after a failure. One may still be running when a retry reaches its position. */
  startedAfterFailure: Map<string, EarlierCall> | undefined;
  /** The latest attempt of each call that has no result yet. Its branches may continue even after it has failed. */
  unfinished: Map<string, TaskAttempt> | undefined;
  /** Absent unless a worker stores the run. */
  readonly reporter: TaskReporter | undefined;
  readonly #stored: ReadonlyMap<string, TaskWrites>;
  #recent: Map<string, () => StoredCall> | undefined;
  #signatures: Map<string, StoredSignatures> | undefined;
  #idsByParent: Map<string, string[]> | undefined;

  constructor(stored: ReadonlyMap<string, TaskWrites>, reporter?: TaskReporter) {
    this.#stored = stored;
    this.reporter = reporter;
  }

  find(id: string): StoredCall | undefined {
    const recent = this.#recent?.get(id);
    if (recent) return recent();
    const stored = this.#stored.get(id);
    return stored && decodeCall(stored.data);
  }

  idsInside(taskId: string): readonly string[] {
    if (!this.#idsByParent) {
      this.#idsByParent = new Map();
      for (const [id, { kind }] of this.#stored) if (kind === "done") this.#addToParent(id);
      for (const id of this.#recent?.keys() ?? []) this.#addToParent(id);
    }
    return this.#idsByParent.get(taskId) ?? [];
  }

  #addToParent(id: string): void {
    const parent = id.slice(0, id.lastIndexOf("/"));
    const siblings = this.#idsByParent?.get(parent);
    if (siblings) siblings.push(id);
    else this.#idsByParent?.set(parent, [id]);
  }

  signaturesOf(sequenceId: string): StoredSignatures {
    if (!this.#signatures) {
      this.#signatures = new Map();
      for (const id of this.#stored.keys()) if (callIdPattern.test(id)) this.#addSignature(id, this.find(id) ?? {});
    }
    if (!this.#signatures.has(sequenceId)) this.#signatures.set(sequenceId, emptySignatures());
    return this.#signatures.get(sequenceId)!;
  }

  /** Remembers a call, and returns the data to store for it. */
  encode(id: string, call: StoredCall, data: Uint8Array = encodeValue(call, `task "${call.name}"`)): Uint8Array {
    this.remember(id, call, () => decodeCall(data));
    return data;
  }

  /** Remembers a call of a run that is not stored. A retry must not see what the function has done to the result since. */
  rememberCopy(id: string, call: StoredCall): void {
    try {
      this.encode(id, call);
    } catch {
      this.remember(id, call);
    }
  }

  #addSignature(id: string, { key, timing }: CallSignature): void {
    const position = callIdPattern.exec(id);
    if (!position) return;
    const { indexByKey, timingByIndex, timings } = this.signaturesOf(id.slice(0, position.index));
    const index = Number(position[1]);
    if (key) indexByKey.set(key, index);
    if (!timing) return;
    timingByIndex.set(index, timing);
    timings.add(timing);
  }

  remember(id: string, call: StoredCall, read: () => StoredCall = () => call): void {
    this.#recent ??= new Map();
    this.#recent.set(id, read);
    if (call.key || call.timing) this.#addSignature(id, call);
    this.#addToParent(id);
  }
}

function decodeCall(data: Uint8Array): StoredCall {
  return restoreArrayMembers(decodeValue(data) as StoredCall);
}

/** Creates the durable call runner for the tasks of one superstep. */
export function createDurableCalls(
  options: Pick<DurableCallOptions, "scope" | "location" | "results" | "failureTracker">,
): DurableCalls {
  return {
    stored: (id) => options.results.find(id),
    storedInside: (taskId) => options.results.idsInside(taskId),
    signaturesOf: (sequenceId) => options.results.signaturesOf(sequenceId),
    saveSignatures: (path, calls) => {
      if (options.location.plan.replay === "named" && !options.scope.journal.persists) {
        for (const { id, name, signature } of calls)
          options.results.rememberCopy(id, { name, result: null, ...signature });
        return Promise.resolve();
      }
      const { ns, checkpointId } = options.location;
      const writes = calls.map(({ id, name, signature }): TaskWrites => {
        const data = options.results.encode(id, { name, result: null, ...signature });
        return { ns, checkpointId, taskId: id, path, kind: "done", data };
      });
      return saveOrStopRun(options.scope, writes);
    },
    failureTracker: options.failureTracker,
    countFailure: (task) => countFailure(options, task),
    isOver: () => false,
    call: ({ task, trace }, attempt, index, callOptions, args, work) =>
      new DurableCall({ ...options, task, trace }, attempt, index, callOptions, args).run(work),
  };
}

/** Persists a task's failure count, so that subgraphs which completed in the failed attempt restart in the retry. */
export async function countFailure(
  { scope, location, failureTracker }: Pick<DurableCallOptions, "scope" | "location" | "failureTracker">,
  { id, path }: Pick<ContextTask, "id" | "path">,
): Promise<void> {
  const { ns, checkpointId } = location;
  const count = failureTracker.countFailure({ ns, checkpointId, taskId: id, path });
  if (scope.journal.persists && count.length > 0) await saveOrStopRun(scope, count);
}

class DurableCall {
  readonly #options: DurableCallOptions;
  readonly #callOptions: IdentifiedCall;
  readonly #args: readonly unknown[];
  readonly #parent: TaskAttempt;
  readonly #index: Slot;
  #id: string;
  readonly #isStreamed: boolean;
  #span: Span = noSpan;
  #reported: ExecutionReporter | undefined;
  #retries: TaskRetries | undefined;
  #isConverted = false;

  constructor(
    options: DurableCallOptions,
    parent: TaskAttempt,
    index: Slot,
    callOptions: IdentifiedCall,
    args: readonly unknown[],
  ) {
    this.#options = options;
    this.#parent = parent;
    this.#index = index;
    this.#callOptions = callOptions;
    this.#args = args;
    this.#id = callOptions.sharedId ?? `${parent.taskId}/${index}`;
    this.#isStreamed = isStreamed(options.scope, options.location);
  }

  async run(work: () => unknown): Promise<unknown> {
    const { scope, results, failureTracker } = this.#options;
    const { name, after } = this.#callOptions;
    if (!this.#callOptions.isRestarted && this.#parent.countTask() > maxCallsPerTask) {
      throw new AgentmaticError(
        "ResourceExhausted",
        `task "${name}": exceeded the limit of ${maxCallsPerTask} durable calls per node; split the work across nodes or child runs, or into rounds with ctx.continueAsNew`,
      );
    }
    const stored = this.#findStoredResult();
    if (stored) this.#callOptions.verify?.(stored);
    const failureReplay = new FailureReplay({
      scope,
      failureTracker,
      catcher: this.#parent,
      location: this.#writeLocation(),
      name,
      after,
    });
    // A stored failure takes precedence over a result, which a timed-out attempt may have stored afterwards.
    const failure = failureReplay.replay();
    if (failure) {
      const { thrown } = await failure;
      throw tagCallError(isReplayRefusal(thrown) && !isLostResult(thrown) ? tagSubgraphError(thrown) : thrown, name);
    }
    if (stored) return this.#replay(stored);
    if (after) {
      results.startedAfterFailure ??= new Map();
      results.startedAfterFailure.set(this.#id, { name, after });
    }
    if (failureReplay.ready) await failureReplay.ready;
    if (this.#callOptions.policies.retry && this.#parent.isNamed && scope.journal.persists) this.#openRetries();
    if (this.#retries?.state) await this.#retries.waitUntilDue();
    const backpressure = scope.backpressure();
    if (backpressure) await this.#waitForSubscribers(backpressure);
    const check = scope.checkLease();
    if (check) await check;
    scope.cancellation.throwIfStopped();
    this.#emitTaskEvent({ input: this.#args, interrupts: [] });
    const { outermost } = this.#parent;
    const running = scope.journal.persists ? outermost.options.calls.runningTasks : undefined;
    this.#reportStart();
    // Positional replay reads stack traces, which must not depend on whether tracing is on.
    const isActive = this.#span !== noSpan && this.#parent.isNamed;
    const execution = isActive ? this.#span.around(() => this.#execute(work)) : this.#execute(work);
    running?.add(execution, outermost);
    try {
      const result = await execution;
      if (!this.#options.location.plan.isTurn) recordTaskContent(this.#span, scope, this.#callOptions.givenId, result);
      this.#emitTaskEvent({ result: { [returnKey]: result }, interrupts: [], error: null });
      return result;
    } catch (thrown) {
      this.#reportFailure(thrown);
      const interrupts = isGraphInterrupt(thrown)
        ? thrown.interrupts.map(({ id, value }) => ({ id, value }))
        : undefined;
      const error = interrupts ? null : errorValue(AgentmaticError.from(thrown));
      this.#emitTaskEvent({ result: {}, interrupts: interrupts ?? [], error });
      const isCounted = !isControlFlowException(thrown) && restartsSubgraphs(thrown);
      if (isCounted && !scope.cancellation.stopped && !this.#parent.isAbandoned) await this.#countFailure();
      if (!isControlFlowException(thrown)) failureReplay.record(thrown);
      throw interrupts ? thrown : tagCallError(thrown, name);
    } finally {
      running?.delete(execution);
      this.#span.end();
    }
  }

  #openRetries(): void {
    this.#retries = new TaskRetries({
      parent: this.#parent,
      location: this.#writeLocation(),
      name: this.#callOptions.name,
      reporter: () => this.#reported,
    });
  }

  #reportStart(): void {
    const { name, isInternal } = this.#callOptions;
    if (isInternal) return;
    this.#span = startTaskSpan(this.#options, name);
    this.#reported = this.#options.results.reporter?.start(
      this.#id,
      name,
      this.#callOptions.givenId,
      this.#retries?.state,
    );
  }

  #reportFailure(thrown: unknown): void {
    if (this.#span.recording && !isControlFlowException(thrown)) this.#span.fail(AgentmaticError.from(thrown));
    this.#reported?.fail(thrown, this.#options.scope.cancellation.stopped || this.#parent.isAbandoned);
  }

  /**
   * Finds the stored result for this call's position. The position may hold a different call that handled a failure
   * which did not recur. This call then takes a suffixed ID, and so gets its own idempotency key.
   */
  #findStoredResult(): StoredCall | undefined {
    while (this.#isTakenByOtherCall()) this.#id += "+";
    return this.#options.results.find(this.#id);
  }

  #isTakenByOtherCall(): boolean {
    const { results, failureTracker } = this.#options;
    const earlier =
      failureTracker.findCaught(this.#id) ?? results.find(this.#id) ?? results.startedAfterFailure?.get(this.#id);
    return earlier !== undefined && this.#callOptions.isOtherCall?.(earlier, this.#id) === true;
  }

  /**
   * Waits for slow subscribers. Graphs do this between supersteps, but an entrypoint makes all of its calls in one
   * superstep.
   */
  async #waitForSubscribers(backpressure: Promise<void>): Promise<void> {
    const { cancellation } = this.#options.scope;
    const waiter = { reject: undefined };
    this.#parent.pauseIdleTimeout(backpressure);
    await cancellation.race(waiter, backpressure).finally(() => cancellation.removeWaiter(waiter));
    if (this.#parent.isAbandoned) throw attemptEndedError();
  }

  async #execute(work: () => unknown): Promise<unknown> {
    const { scope, location, results } = this.#options;
    const { name, signature, signatureReady, signatureSaved, after, policies, onStart } = this.#callOptions;
    const parent = this.#parent;
    const { resumedCount } = parent;
    let lastAttempt: TaskAttempt | undefined;
    // A nested call has had its own attempts, which a default policy must not multiply.
    const isLastAttempt = () =>
      this.#callOptions.hasDefaultRetry === true && lastAttempt?.replay?.hasFailedCall === true;
    const result = await applyPolicies(
      {
        scope,
        plan: location.plan,
        ns: location.ns,
        node: name,
        input: () => this.#args,
        parent,
        usedResumeValue: () => parent.resumedCount > resumedCount,
      },
      policies.retry ? { ...policies, storedRetries: this.#retries, isLastAttempt } : policies,
      async (retryAttempt, timeout) => {
        if (lastAttempt) {
          await lastAttempt.abandon();
          if (lastAttempt.restartsSubgraphs) await this.#countFailure();
        }
        // While this call waited for a retry or a limit, its caller may have been retried, and made the same call.
        const finished = results.find(this.#id);
        if (finished) return finished.result;
        if (parent.isAbandoned || (lastAttempt && this.#hasLostCaller)) throw attemptEndedError();
        onStart?.();
        const reportFailure = this.#reported?.startAttempt();
        if (this.#span.recording) this.#span.set({ "agentmatic.task.attempts": retryAttempt });
        const attempt = this.#startAttempt(retryAttempt);
        if (signatureSaved) attempt.failures.waitBeforeNextCall(signatureSaved);
        lastAttempt = attempt;
        const replaced = this.#replaceEarlierAttempt(attempt);
        if (replaced?.children) await replaced.abandon();
        attempt.setPolicies({ timeout, canBeRetried: Boolean(policies.retry?.length) });
        try {
          const stub = scope.ports.taskStubs?.get(name);
          const run = stub ? () => stub(...this.#args) : work;
          const returned = await attempt.runSuspendable(() => runInTaskContext(attempt.context, run));
          return policies.cache && scope.journal.persists ? this.#toCacheable(returned) : returned;
        } catch (thrown) {
          reportFailure?.(thrown);
          await (isControlFlowException(thrown) ? attempt.failures.persisting : attempt.failures.retract(thrown));
          throw thrown;
        }
      },
    );
    if (signatureReady || signatureSaved) await Promise.all([signatureReady, signatureSaved]);
    const seq = this.#callOptions.takeSeq?.();
    const report = this.#reported?.succeed();
    const call: StoredCall = {
      name,
      result,
      ...signature,
      ...(after && { after }),
      ...(seq && { seq }),
      ...(report && { report }),
    };
    // A result that comes after its graph has stopped or failed may be a fallback for a caught cancellation.
    const isLate = scope.cancellation.stopped || parent.outermost.options.calls.runningTasks?.isFinishing;
    const mayBeFallback = lastAttempt?.hasLostCall || (isLate && (lastAttempt ?? parent).mayHaveSeenCancellation);
    if (scope.cancellation.stopped && !mayBeFallback && (await this.#saveLate(call))) return this.#asStored(result);
    scope.cancellation.throwIfStopped();
    if (mayBeFallback) throw attemptEndedError();
    // A timed-out attempt and its retry may both finish the same call. The first result wins.
    const first = results.find(this.#id);
    results.unfinished?.delete(this.#id);
    if (first) return first.result;
    if (scope.journal.persists) await saveOrStopRun(scope, this.#withReports(this.#encode(call)));
    else if (parent.isNamed && parent.canBeRetried) results.rememberCopy(this.#id, call);
    else results.remember(this.#id, call);
    const stored = this.#asStored(result);
    this.#emitUpdate(stored, false);
    return stored;
  }

  /** A cache encodes the result before this call does. */
  #toCacheable(result: unknown): unknown {
    const { data, isConverted } = this.#encodeResult({ name: this.#callOptions.name, result });
    return isConverted ? decodeCall(data).result : result;
  }

  /** The first execution gets a converted result in the form that every replay gets. */
  #asStored(result: unknown): unknown {
    return this.#isConverted ? this.#options.results.find(this.#id)!.result : result;
  }

  get #hasLostCaller(): boolean {
    return this.#parent.hasOutlivedCaller || (this.#options.scope.cancellation.stopped && isCutOff(this.#parent));
  }

  /** Returns the attempt that has to give way, if both a failed caller and its retry have started this call. */
  #replaceEarlierAttempt(attempt: TaskAttempt): TaskAttempt | undefined {
    const { results } = this.#options;
    results.unfinished ??= new Map();
    const other = results.unfinished.get(this.#id);
    const replaced =
      other && other.parent !== this.#parent ? [attempt, other].find((each) => each.hasOutlivedCaller) : undefined;
    replaced?.replace();
    if (replaced !== attempt) results.unfinished.set(this.#id, attempt);
    return replaced;
  }

  /** Returns whether the result has been stored. */
  async #saveLate(call: StoredCall): Promise<boolean> {
    const { scope, results } = this.#options;
    if (!scope.journal.persists || results.find(this.#id)) return false;
    return (await scope.saveLateResult?.(this.#encode(call))) === true;
  }

  #withReports(result: TaskWrites): TaskWrites[] {
    return [...(this.#options.results.reporter?.drain() ?? []), ...(this.#retries?.onSuccess() ?? []), result];
  }

  #encode(call: StoredCall): TaskWrites {
    // The library's own tasks convert their results themselves.
    const encoded = this.#callOptions.isInternal ? undefined : this.#encodeResult(call);
    this.#isConverted = encoded?.isConverted === true;
    return {
      ...this.#writeLocation(),
      kind: "done",
      data: this.#options.results.encode(this.#id, call, encoded?.data),
    };
  }

  #encodeResult(call: StoredCall): EncodedResult {
    const { scope, location } = this.#options;
    const encoded = encodeResult(call);
    const { lostClass: lost, isConverted } = encoded;
    if (!lost) return encoded;
    const text = `its ${lost.path.slice(`task "${call.name}".`.length)} is ${lost.was}, and loses its class and methods: ${isConverted ? "the caller" : "a replay"} gets ${lost.becomes}. Return only the data that you need. See docs/reference/task-results.md`;
    warnAboutTask(scope, location.plan, call.name, "result-class-lost", text);
    return encoded;
  }

  #countFailure(): Promise<void> {
    return countFailure(this.#options, { id: this.#id, path: this.#writeLocation().path });
  }

  #writeLocation(): Omit<TaskWrites, "kind" | "data"> {
    const { location, task } = this.#options;
    const path = `${task.path}/${String(this.#index).padStart(5, "0")}`;
    return { ns: location.ns, checkpointId: location.checkpointId, taskId: this.#id, path };
  }

  #startAttempt(retryAttempt: number): TaskAttempt {
    const { scope, location, task, results, failureTracker } = this.#options;
    const trace = this.#span.trace ?? this.#options.trace;
    const parent = this.#parent;
    // On a retry, a subgraph called by an earlier attempt may already have checkpoints.
    const callLocation = parent.options.retryAttempt === 1 ? location : { ...location, fresh: false };
    const { name } = this.#callOptions;
    return startAttempt({
      scope,
      location: callLocation,
      task: {
        id: this.#id,
        node: { name },
        path: task.path,
        ...(task.index === undefined ? {} : { index: task.index }),
      },
      within: { node: task.node.name, slot: this.#index, attempt: parent, args: this.#args },
      hasId: this.#callOptions.id !== undefined || parent.options.hasId === true,
      retryAttempt,
      trace,
      calls: createDurableCalls({ scope, location: callLocation, results, failureTracker }),
      previous: parent.options.previous,
    });
  }

  /**
   * Returns a stored result. Calls are identified by order, so a different name at this position means the task is
   * nondeterministic.
   */
  #replay({ name: storedName, result }: StoredCall): unknown {
    const { name } = this.#callOptions;
    if (storedName !== name) {
      const text = `Nondeterministic replay: task "${name}" was called where the previous execution called "${storedName}". Put each fetch or timer in a task, or give each call an id. ${addedIdCaution}`;
      const details = { reason: "order-changed", call: name, storedCall: storedName, position: this.#index };
      throw new AgentmaticError("FailedPrecondition", text, { details });
    }
    this.#emitUpdate(result, true);
    return result;
  }

  #emitTaskEvent(fields: object): void {
    const { scope, location } = this.#options;
    if (!this.#isStreamed || !scope.wants("tasks")) return;
    const { name } = this.#callOptions;
    const data = { id: this.#id, name, step: location.step, ...fields };
    scope.emit(createEvent(scope, location.ns, "tasks", { node: name, taskId: this.#id, data }));
  }

  #emitUpdate(result: unknown, cached: boolean): void {
    const { scope, location } = this.#options;
    if (!this.#isStreamed || !scope.wants("updates")) return;
    const data = cached ? { result, cached } : { result };
    scope.emit(createEvent(scope, location.ns, "updates", { node: this.#callOptions.name, taskId: this.#id, data }));
  }
}

/** The key of a call's result in `tasks` stream events, as in LangGraph.js. */
const returnKey = "__return__";
