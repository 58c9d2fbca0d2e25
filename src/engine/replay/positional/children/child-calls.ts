/**
 * Implements the child run methods for one task attempt. A call is identified by its content instead of its position, because
 * concurrent branches of a task may reach their calls in a different order in each replay.
 */

import { AgentmaticError, invalid } from "../../../../errors.ts";
import { maxChildren } from "../../../../run/request/child-options.ts";
import { isObject } from "../../../../run/request/field-validators.ts";
import { hashJson } from "../../../../run/request/metadata.ts";
import { checkSignalName } from "../../../../run/request/signal-request.ts";
import { stringifyTagged } from "../../../../storage/checkpoint/codec/state-codec.ts";
import type { ChildLog } from "../../../../storage/waits/children/child-log.ts";
import { type Child, type ChildLogState, currentTry } from "../../../../storage/waits/children/child-log-state.ts";
import { maxPendingBytes } from "../../../../storage/waits/signal-inbox.ts";
import { readProperty } from "../../../../util/read-property.ts";
import { orTimeout } from "../../../../util/stream-keepalive.ts";
import {
  type ChildCall,
  checkHandle,
  parseChildCall,
  type UsageOptions,
} from "../../../children/child-call-arguments.ts";
import type { ChildLogWriter } from "../../../children/child-log-writer.ts";
import type { FoundChild } from "../../../children/child-results.ts";
import { hashArguments } from "../../../durable-calls/call-signature.ts";
import type { BackgroundChildContext } from "../../../execution/run-scope-types.ts";
import type { ChildHandle } from "../../../graph/nodes/child-runs.ts";
import { asyncContext } from "../../../graph/nodes/node-context.ts";
import { nearestUsageTracker } from "../../../graph/nodes/usage-tracker-lookup.ts";
import type { TaskAttempt } from "../../../tasks/task-attempt.ts";
import { tagSubgraphError } from "../../../tasks/wrap-node-errors.ts";
import { addedIdCaution } from "../../replay-warning.ts";
import { rejected, replayOf } from "../attempt-replay.ts";
import { CallSite } from "../call-site.ts";
import { pauseTurn } from "../late/late-call.ts";
import { compareStoredSites } from "../stored-site.ts";
import type { ChildWaiter } from "./child-waiter.ts";
import { resultKey } from "./child-waiter.ts";
import { EqualChildren, type NumberedChild } from "./equal-children.ts";
import { SentSignals } from "./sent-signals.ts";

/** The children that earlier executions started at one site, and that this one has not asked for yet. */
interface Unrepeated {
  readonly children: Set<Child>;
  readonly emptied: PromiseWithResolvers<true>;
  checked?: Promise<void>;
}

/** How long a replay may make no progress towards its earlier calls before it counts as nondeterministic. */
const replayGraceMs = 3_000;

export class ChildCalls {
  readonly waiter: ChildWaiter;
  readonly #attempt: TaskAttempt;
  readonly #writer: ChildLogWriter;
  readonly #taskKey: string;
  readonly #occurrences: Map<string, number> = new Map();
  readonly #unrepeated: Map<string, Unrepeated> = new Map();
  readonly #equal: EqualChildren;
  readonly #signals: Map<string, SentSignals> = new Map();
  readonly #ids: Set<string> = new Set();
  #startCount = 0;
  #overLimit: Promise<never> | undefined;

  constructor(attempt: TaskAttempt, writer: ChildLogWriter, waiter: ChildWaiter) {
    this.#attempt = attempt;
    this.#writer = writer;
    this.#taskKey = taskKeyOf(attempt);
    this.#equal = new EqualChildren(attempt);
    this.waiter = waiter;
  }

  runChild(graph: unknown, input: unknown, given?: ChildCall["options"]): Promise<unknown> {
    const options = this.#withUsage(given);
    return (
      this.#admitStart(options) ?? this.waiter.waitFor((trace) => this.#start(graph, input, options, trace), options)
    );
  }

  startChild(graph: unknown, input: unknown, given?: ChildCall["options"]): Promise<ChildHandle> {
    const options = this.#withUsage(given);
    const start = async (trace: Error) => {
      const { log, child, firstKey } = await this.#retryIfNeeded(
        await this.#start(graph, input, options, trace, true),
        options,
      );
      this.#writer.addReceipt(log, callersOf(this.#attempt));
      this.#writer.addHandleReceipt(log, child, rootCheckpointId(this.#attempt));
      const runId = log.idOf(child);
      const handle = { runId, threadId: runId, graph: child.start.graph, parentRunId: log.parent.runId };
      const { startId } = child.start;
      return [startId ? { ...handle, startId } : handle, `start:${firstKey}`] as const;
    };
    return (
      this.#admitStart(options) ?? this.waiter.trackInOrder(this.#resultKey("start", graph, input, options?.id), start)
    );
  }

  waitForChild(handle: ChildHandle, options?: UsageOptions): Promise<unknown> {
    return this.waiter.admit() ?? this.waiter.waitFor(() => this.#find(handle), this.#withUsage(options));
  }

  async childStatus(handle: ChildHandle, untilFollowUp = false): ReturnType<BackgroundChildContext["childStatus"]> {
    return await this.#writer.readStatus(await this.#find(handle), untilFollowUp);
  }

  relayChildQuestions(handle: ChildHandle): Promise<unknown> {
    return (
      this.waiter.admit() ?? this.waiter.waitFor(async () => ({ ...(await this.#find(handle)), onlyQuestions: true }))
    );
  }

  signalChild(handle: ChildHandle, name: string, payload: unknown = null): Promise<void> {
    const send = async (trace: Error) => [undefined, await this.#signal(handle, name, payload, trace)] as const;
    return this.waiter.admit() ?? this.waiter.trackInOrder(this.#resultKey("signal", name, handle), send);
  }

  cancelChild(handle: ChildHandle): Promise<void> {
    return (
      this.waiter.admit() ??
      this.waiter.trackInOrder(this.#resultKey("cancel", "", handle), async () => {
        const { log, child } = await this.#find(handle);
        if (!child.end && child.cancelled !== "call")
          await this.#writer.append(log, [{ type: "cancel", ...currentTry(child), cause: "call" }]);
        this.#writer.addReceipt(log, callersOf(this.#attempt));
        return [undefined];
      })
    );
  }

  /** Stores the signal that `SentSignals` chooses for this call, unless the log has it. Returns the name of its turn. */
  async #signal(handle: ChildHandle, name: string, payload: unknown, trace: Error): Promise<string> {
    checkHandle(handle);
    checkSignalName(name);
    const given = stringifyTagged(payload, "payload");
    if (new TextEncoder().encode(given).length >= maxPendingBytes)
      throw invalid("payload", `exceeds the limit of ${maxPendingBytes} bytes; send a reference`);
    const prefix = this.#hash("signal", handle.runId, name);
    if (!this.#signals.has(prefix)) this.#signals.set(prefix, new SentSignals(this.#attempt, prefix));
    const identify = this.#signals.get(prefix)!.prepare(given, trace);
    const [found] = await Promise.all([this.#find(handle), this.#attempt.timing.turnEnd]);
    const { key, json, call, turn } = identify(found.log.state);
    const { log, child } = await this.#retryIfNeeded(found);
    if (!child.end && !log.state.commandKeys.has(key)) {
      const value = await this.#writer.writePayload(log, json);
      await this.#writer.append(log, [{ type: "signal", ...currentTry(child), key, name, value, call }]);
    }
    this.#writer.addReceipt(log, callersOf(this.#attempt));
    // The log has no payload hash for a signal of release 0.3, or for one that a finished child has ignored.
    return log.state.signalCalls.has(key) ? turn : `signal:${key}`;
  }

  /** The writer checks the limit too, but only after a read, by when a loop over a huge list has exhausted the memory. */
  #admitStart(options: ChildCall["options"]): Promise<never> | undefined {
    const id = options?.id;
    if (this.#startCount < maxChildren || (id !== undefined && this.#ids.has(id))) {
      if (id === undefined || !this.#ids.has(id)) this.#startCount++;
      if (id !== undefined) this.#ids.add(id);
      return this.waiter.admit();
    }
    this.#overLimit ??= rejected(tooManyChildrenError());
    return this.#overLimit;
  }

  /** Names a call's result in the stored order. Equal calls are numbered. */
  #resultKey(method: string, target: unknown, value: unknown, id?: string): string {
    const name = typeof target === "string" ? target : readProperty(readProperty(target, "plan"), "name");
    const hash = this.#hash("result", method, String(name), hashArguments([id ?? value]));
    const occurrence = this.#occurrences.get(hash) ?? 0;
    this.#occurrences.set(hash, occurrence + 1);
    return `${method}:${hash}.${occurrence}`;
  }

  /** Inside an agent's tool call, at any depth, a child counts towards that agent's usage and budget. */
  #withUsage(options: ChildCall["options"] = {}): ChildCall["options"] {
    const tracker = nearestUsageTracker<{ childOptions?(): UsageOptions }>(this.#attempt.context);
    return tracker && isObject(options) ? { ...tracker.childOptions?.(), ...options } : options;
  }

  async #start(
    graph: unknown,
    input: unknown,
    options: ChildCall["options"] | undefined,
    stackTrace: Error,
    hasHandle = false,
  ): Promise<FoundChild> {
    const { scope, trace } = this.#attempt.options;
    const call = parseChildCall(scope, graph, input, options);
    const { id } = call.options;
    const identify = this.#prepareKey(call, stackTrace);
    const { lastOccurrence, currentOccurrence = "" } = this.#attempt.failures;
    // A failure and its retry's success start turns of the same name.
    const withOutcome = (name?: string) => (name === undefined || name === pauseTurn ? name : name + currentOccurrence);
    const turn = withOutcome(this.#attempt.timing.turn);
    const lateTurn = withOutcome(this.#lateTurnOf(stackTrace));
    const site = this.#siteOf(call.graph, lateTurn ?? lastOccurrence);
    // Without an async context, the call may come from inside a durable call, which a replay skips.
    const mustRepeat = id === undefined && this.#attempt.runningChildren === 0;
    const compileOffset = call.plan && this.#writer.listener.onGraph?.(call.plan);
    const legacyKey = this.#legacyKey(call);
    const { persisting } = this.#attempt.failures;
    const refusing = id === undefined && replayOf(this.#attempt).refuseIfQuestionCaught();
    if (refusing) await refusing;
    const log = await this.#writer.open();
    const { key: firstKey, place, origin } = identify(log.state);
    const checking = this.#writer.checkReceipts(log);
    if (checking) await checking;
    // The earlier children are listed before this execution adds to them.
    this.#unrepeatedAt(log, site);
    const key = this.#skipFailedAttempts(log, legacyKey && log.state.byKey.has(legacyKey) ? legacyKey : firstKey);
    if (key !== firstKey) replayOf(this.#attempt).sequencer.hasReplacedChild = true;
    const known = log.state.byKey.get(key);
    if (known) {
      const unrepeated = this.#unrepeatedAt(log, known.start.site ?? site);
      if (unrepeated.children.delete(known) && unrepeated.children.size === 0) unrepeated.emptied.resolve(true);
      this.#writer.checkHandleReceipt(log, known);
      return { log, child: known, firstKey };
    }
    // The replacement of a failed child repeats that child's input.
    const mayBeChanged = id === undefined && key === firstKey;
    if (mayBeChanged) this.#checkQueuedChildren(log, call.graph, origin);
    const checks = mayBeChanged ? this.#checkNewChild(log, call.graph, [turn, lastOccurrence]) : [];
    if (checks.length > 0) await this.waiter.waitForOtherCalls(Promise.all(checks));
    if (persisting) await persisting;
    scope.cancellation.throwIfStopped();
    const identity = { key, trace, site: mustRepeat ? site : undefined, checkpointId: rootCheckpointId(this.#attempt) };
    const isInTask = this.#attempt.options.within !== undefined;
    // Programs of release 0.3 may rely on a handle's exact fields.
    const startId = scope.isStrict ? scope.ports.ids.next() : undefined;
    const child = await this.#writer.start(scope, call, {
      ...identity,
      ns: (hasHandle && this.#attempt.options.location.ns) || undefined,
      place,
      isInTask,
      hasHandle,
      startId,
      compileOffset,
    });
    this.#writer.checkHandleReceipt(log, child);
    return { log, firstKey, child };
  }

  /** An answered branch may get a limiter's slot first, so a queued call need not keep its turn. */
  #lateTurnOf(trace: Error): string | undefined {
    const { lateTurn } = replayOf(this.#attempt);
    return lateTurn !== undefined && new CallSite(trace).hasWrapper ? pauseTurn : lateTurn;
  }

  #prepareKey(
    { graph, input, options: { id, context } }: ChildCall,
    trace: Error,
  ): (state: ChildLogState) => NumberedChild {
    if (id !== undefined) return () => ({ key: this.#hash(graph, id), place: undefined });
    const content = this.#hash("start", graph, input, context ? stringifyTagged(context, "context") : "");
    return this.#equal.prepare(graph, content, trace);
  }

  /**
   * A child that follows an unanswered question need only be repeated in its turn, and one that follows a failure only after that
   * failure. `cause` names the turn or the failure.
   */
  #siteOf(graph: string, cause?: string): string {
    return this.#taskKey + graph + (cause === undefined ? "" : `/${cause}`);
  }

  /**
   * An interrupt frees a limiter's slot for a queued child. After the answer, a new child may hold that slot, so it cannot wait until
   * the queued one has been repeated. `strict` refuses the new child at once if both come from the same statement and branch.
   */
  #checkQueuedChildren(log: ChildLog, graph: string, origin: NumberedChild["origin"]): void {
    const { children: queued } = this.#unrepeatedAt(log, this.#siteOf(graph, pauseTurn));
    if (queued.size === 0) return;
    const replay = replayOf(this.#attempt);
    const call = { kind: "child", name: graph } as const;
    const isSameCall = ({ start: { place } }: Child) =>
      origin?.members && place?.members === origin.members && !compareStoredSites(origin.site, place.site);
    if ([...queued].some(isSameCall)) replay.problems.failIfStrict("replay-call-changed", call);
    replay.checkAtReturn(() => queued.size > 0 && replay.problems.failOrWarn("replay-call-changed", call));
  }

  /** Returns the checks that a new child has to wait for. */
  #checkNewChild(log: ChildLog, graph: string, causes: readonly (string | undefined)[]): Promise<void>[] {
    const unrepeatedIn = (cause?: string) => this.#unrepeatedAt(log, this.#siteOf(graph, cause));
    const due = [undefined, ...causes.filter((cause) => cause !== pauseTurn)].map(unrepeatedIn);
    return due
      .filter(({ children }) => children.size > 0)
      .map((unrepeated) => (unrepeated.checked ??= this.#checkReplay(log, unrepeated, graph)));
  }

  /** Without `install()`, release 0.3 took a call that a task made after an `await` for one of the node's own. */
  #legacyKey({ graph, input, options: { id, context } }: ChildCall): string | undefined {
    if (asyncContext() || this.#attempt.isExecuting || !this.#attempt.options.within) return undefined;
    let node = this.#attempt;
    while (node.options.within) node = node.options.within.attempt;
    if (!replayOf(node).isLegacy) return undefined;
    if (id !== undefined) return hashJson([taskKeyOf(node), graph, id], 24);
    return `${hashJson([taskKeyOf(node), "start", graph, input, context ? stringifyTagged(context, "context") : ""], 24)}.0`;
  }

  /**
   * Under a retry policy, a new child takes the place of each one that has failed an attempt of the task. A replay repeats those
   * failures, which counts the attempts, until a replacement has succeeded or its error has been caught. The stored calls of other
   * branches then depend on it.
   */
  #skipFailedAttempts({ state: { byKey } }: ChildLog, firstKey: string): string {
    const replace = (key: string) => hashJson([key, "retry"], 24);
    for (let key = firstKey; byKey.has(key); key = replace(key)) {
      const child = byKey.get(key)!;
      const mayBeCaught = child.uncaughtTicket === undefined && !this.#writer.uncaughtKeys.has(key);
      const isCaught = mayBeCaught && replayOf(this.#attempt).sequencer.hasStoredTurn(resultKey({ child }));
      if (isCaught || child.end?.status === "succeeded") return key;
    }
    let key = firstKey;
    while (this.#writer.uncaughtKeys.has(key)) key = replace(key);
    return key;
  }

  /** A child that failed the task, or has been retried, may lead the replay along another path. */
  #unrepeatedAt(log: ChildLog, site: string): Unrepeated {
    if (!this.#unrepeated.has(site)) {
      const { fresh } = this.#attempt.outermost.options.location;
      const logged = log.state.bySite.get(site) ?? [];
      const earlier = fresh ? this.#writer.releaseLostChildren(log, logged) : logged;
      const mayDiverge = earlier.some(({ retries, uncaughtTicket }) => retries > 0 || uncaughtTicket !== undefined);
      this.#unrepeated.set(site, { children: new Set(mayDiverge ? [] : earlier), emptied: Promise.withResolvers() });
    }
    return this.#unrepeated.get(site)!;
  }

  /**
   * Delays a new child until the replay has repeated the calls of the previous execution, and fails if it never does.
   * An input that changes in each replay would otherwise start another child every time.
   */
  async #checkReplay(log: ChildLog, { children, emptied }: Unrepeated, graph: string): Promise<void> {
    const { timers } = this.#attempt.options.scope.ports;
    for (let before = Number.POSITIVE_INFINITY; children.size < before; ) {
      before = children.size;
      if (await orTimeout(emptied.promise, timers, replayGraceMs)) return;
    }
    // An attempt whose claim a failover has lost may have released its children since this one read the log.
    await this.#writer.refresh(log);
    if ([...children].every((child) => !log.state.bySite.get(child.start.site!)?.includes(child))) return;
    const text = `Nondeterministic replay: a child run of graph "${graph}" was given a different input than in the previous execution. Compute the input in ctx.task(), or pass an id. ${addedIdCaution}`;
    const error = new AgentmaticError("FailedPrecondition", text, {
      details: { reason: "input-changed", call: graph },
    });
    throw this.#attempt.options.scope.isStrict ? tagSubgraphError(error) : error;
  }

  async #find(handle: ChildHandle): Promise<FoundChild> {
    checkHandle(handle);
    const [log] = await Promise.all([this.#writer.open(handle.parentRunId), this.#attempt.failures.persisting]);
    const checking = this.#writer.checkReceipts(log);
    if (checking) await checking;
    return { log, child: this.#writer.findIn(log, handle) };
  }

  async #retryIfNeeded(found: FoundChild, options: UsageOptions = {}): Promise<FoundChild> {
    const { log, child } = found;
    if (this.#writer.needsRetry(log, child)) await this.#writer.retry(this.#attempt.options.scope, log, child, options);
    return found;
  }

  #hash(...content: string[]): string {
    return hashJson([this.#taskKey, ...content], 24);
  }
}

function taskKeyOf({ firstTaskId, options }: TaskAttempt): string {
  return hashJson([firstTaskId, options.task.isErrorHandler === true], 16);
}

function tooManyChildrenError(): AgentmaticError {
  const text = `Cannot start a child run: a run has at most ${maxChildren} children. Give each more work, or let children start their own.`;
  return new AgentmaticError("ResourceExhausted", text, { details: { limit: "children" } });
}

function rootCheckpointId(attempt: TaskAttempt): string {
  const outer = subgraphCallerOf(attempt);
  return outer ? rootCheckpointId(outer) : attempt.options.location.checkpointId;
}

/** Lists the IDs of the tasks and the namespaces of the graphs that a call is in. A replay skips those that have finished. */
function callersOf(attempt: TaskAttempt): string[] {
  const { whole, within, location } = attempt.options;
  const outer = whole ?? within?.attempt ?? subgraphCallerOf(attempt);
  return [attempt.taskId, location.ns, ...(outer ? callersOf(outer) : [])];
}

function subgraphCallerOf({ options: { scope } }: TaskAttempt): TaskAttempt | undefined {
  return (scope.parentContext as { readonly taskAttempt?: TaskAttempt } | undefined)?.taskAttempt;
}
