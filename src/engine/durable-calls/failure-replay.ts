/**
 * Persists caught failures of durable calls and subgraphs for deterministic replay. A task that caught a failure must
 * take the same path when it runs again, or its later calls would receive each other's results and resume values. A
 * failure is stored once the task continues past it, and retracted if it ends up failing the attempt
 * (docs/decisions/0006).
 */

import { isObject } from "../../run/request/field-validators.ts";
import type { TaskWrites } from "../../storage/checkpoint/saver.ts";
import { readProperty } from "../../util/read-property.ts";
import { InfrastructureError } from "../execution/infrastructure-error.ts";
import type { RunScope } from "../execution/run-scope-types.ts";
import type { PrecedingFailure } from "./call-signature.ts";
import type { CallFailure, FailureTracker } from "./failure-tracker.ts";
import { originalError } from "./stored-error.ts";

/** The attempt of a node, durable call or tool that may catch a failure. */
export interface CatchingAttempt {
  readonly signal: AbortSignal;
  readonly isAbandoned: boolean;
  readonly hasOutlivedCaller: boolean;
  /** Named replay stores failures itself. */
  readonly isNamed: boolean;
  readonly failures: FailureLog;
}

interface Failure {
  readonly occurrence: string;
  readonly thrown: unknown;
  /** Stores the failure, or retracts it when passed `false`. */
  readonly store: (keep: boolean) => Promise<void>;
  /** Whether an earlier attempt already stored the failure. */
  readonly wasStored: boolean;
}

/** The failed durable calls and subgraphs of one task attempt, in order. */
export class FailureLog {
  /** The ID of the call or subgraph that failed last. It also covers the branches that continue after the attempt has failed. */
  lastId: string | undefined;
  /** The `CallFailure.occurrence` of that failure. */
  lastOccurrence: string | undefined;
  /** The occurrence that has led to the current turn, directly or through other calls of its branch. The sequencer sets it. */
  currentOccurrence: string | undefined;
  #occurrences: Set<string> | undefined;
  #occurrencesByError: Map<unknown, string> | undefined;
  #failures: Failure[] = [];
  /** How many of the failures the attempt has continued past. */
  #handled = 0;
  #persisting: Promise<unknown> | undefined;
  #alsoRetried: Set<string> | undefined;
  #retracting: Promise<unknown> | undefined;
  #storeOrder: (() => Promise<void>) | undefined;
  /** Present once the attempt has failed. It holds the unstored failures of the other branches, by occurrence. */
  #leftToRetry: Map<string, Failure> | undefined;

  /** Resolves once the writes that `persist` started are stored. */
  get persisting(): Promise<unknown> | undefined {
    return this.#persisting;
  }

  /** Whether a call has failed since the attempt last made one. */
  get hasUnhandled(): boolean {
    return this.#handled < this.#failures.length;
  }

  /** Whether the attempt has failed. */
  get isClosed(): boolean {
    return this.#leftToRetry !== undefined;
  }

  hasOccurred(occurrence: string): boolean {
    return this.#occurrences?.has(occurrence) === true;
  }

  /** Lists the errors of this attempt's calls, subgraphs and children that `thrown` is, or has among its causes. */
  causesOf(thrown: unknown): unknown[] {
    return [...collectCauses(thrown)].filter((cause) => this.occurrenceOf(cause));
  }

  occurrenceOf(thrown: unknown): string | undefined {
    return this.#occurrencesByError?.get(thrown);
  }

  /** Notes the failure of a call, subgraph or child run. */
  onFailure(id: string, occurrence: string, thrown: unknown): void {
    this.lastId = id;
    this.lastOccurrence = occurrence;
    this.#occurrences = (this.#occurrences ?? new Set()).add(occurrence);
    this.#occurrencesByError = (this.#occurrencesByError ?? new Map()).set(thrown, occurrence);
  }

  add(failure: Failure): void {
    if (this.#leftToRetry) this.#leftToRetry.set(failure.occurrence, failure);
    else this.#failures.push(failure);
  }

  /** Makes `retract` treat a failure as a cause. */
  alsoRetry(occurrence: string): void {
    this.#alsoRetried = (this.#alsoRetried ?? new Set()).add(occurrence);
  }

  /** Stores a failure that its branch is known to have caught, even though another branch has failed the attempt. */
  keep(occurrence: string): void {
    const failure = this.#leftToRetry?.get(occurrence);
    if (failure) this.waitBeforeNextCall(Promise.resolve(this.#retracting).then(() => failure.store(true)));
  }

  /** Adds a write to the next `persist`. Like a caught failure, the order of results decides which calls follow. */
  persistWithNextCall(storeOrder: () => Promise<void>): void {
    this.#storeOrder = storeOrder;
  }

  /** Makes the attempt's next call wait for a write that has already started. */
  waitBeforeNextCall(write: Promise<unknown>): void {
    const persisting = Promise.all([this.#persisting, write]);
    this.#persisting = persisting;
    // Later tasks start synchronously again. A store failure ends the run attempt anyway, and there may be no next call.
    const onStored = () => {
      if (this.#persisting === persisting) this.#persisting = undefined;
    };
    persisting.then(onStored, () => undefined);
  }

  /** Stores only the order of results. Returns undefined if there is no new order. */
  persistOrder(): Promise<unknown> | undefined {
    if (!this.#storeOrder) return undefined;
    this.waitBeforeNextCall(this.#storeOrder());
    this.#storeOrder = undefined;
    return this.#persisting;
  }

  /** Stores the failures so far. The attempt's next call, subgraph or interrupt must wait for the result. */
  persist(): Promise<unknown> | undefined {
    void this.persistOrder();
    if (this.hasUnhandled) {
      const unstored = this.#failures.slice(this.#handled).filter(({ wasStored }) => !wasStored);
      this.#handled = this.#failures.length;
      this.waitBeforeNextCall(Promise.all(unstored.map(({ store }) => store(true))));
    }
    return this.#persisting;
  }

  /**
   * Closes the log of an attempt that failed with `thrown`. Removes the stored failures that caused it, and those that the
   * attempt did not continue past, so that a retry runs these calls again.
   */
  async retract(thrown: unknown): Promise<void> {
    const failures = this.#failures;
    const persisting = this.#persisting;
    this.#leftToRetry ??= new Map();
    this.#failures = [];
    this.#persisting = undefined;
    if (failures.length === 0 && !persisting) return;
    const causes = collectCauses(thrown);
    const retried = failures.filter((failure, index) =>
      index < this.#handled
        ? causes.has(failure.thrown) || this.#alsoRetried?.has(failure.occurrence)
        : failure.wasStored,
    );
    for (const failure of failures.slice(this.#handled)) if (!causes.has(failure.thrown)) this.add(failure);
    this.#retracting = Promise.resolve(persisting).then(() => Promise.all(retried.map(({ store }) => store(false))));
    await this.#retracting;
  }
}

/** Limits the traversal of error causes to twice the number of calls that a task may make. */
const maxCauses = 20_000;

export function collectCauses(thrown: unknown): ReadonlySet<unknown> {
  const causes = new Set([thrown]);
  for (const cause of causes) {
    if (causes.size > maxCauses) break;
    const errors = readProperty(cause, "errors");
    causes.add(readProperty(cause, "cause")).add(originalError(cause));
    if (Array.isArray(errors)) for (const error of errors) causes.add(error);
  }
  return causes;
}

const repeatedFailures: WeakSet<object> = new WeakSet();

/** Marks an error that must not count as a new failure, such as a child run's that an earlier execution has already counted. */
export function markRepeatedFailure(thrown: unknown): void {
  if (isObject(thrown)) repeatedFailures.add(thrown);
}

export function isRepeatedFailure(thrown: unknown): boolean {
  return [...collectCauses(thrown)].some((cause) => repeatedFailures.has(cause as object));
}

const subgraphKeepers: WeakSet<object> = new WeakSet();

/** Marks a new failure whose retry must not restart completed subgraphs. */
export function markKeepsSubgraphs(thrown: unknown): void {
  if (isObject(thrown)) subgraphKeepers.add(thrown);
}

export function restartsSubgraphs(thrown: unknown): boolean {
  return ![...collectCauses(thrown)].some(
    (cause) => repeatedFailures.has(cause as object) || subgraphKeepers.has(cause as object),
  );
}

export interface FailureReplayOptions {
  readonly scope: RunScope;
  readonly failureTracker: FailureTracker;
  readonly catcher: CatchingAttempt;
  readonly location: Omit<TaskWrites, "kind" | "data">;
  readonly name: string;
  readonly after?: PrecedingFailure | undefined;
}

/** Records and replays the failure of one durable call or subgraph. */
export class FailureReplay {
  readonly #options: FailureReplayOptions;
  /** Resolves once earlier caught failures are stored. The call must await it before doing any work. */
  readonly ready: Promise<unknown> | undefined;

  constructor(options: FailureReplayOptions) {
    this.#options = options;
    const persisting = options.catcher.failures.persist();
    this.ready = options.scope.journal.persists ? persisting : undefined;
  }

  /** Returns the stored failure to rethrow, or `undefined` if the call should run. */
  replay(): Promise<CallFailure> | undefined {
    const { failureTracker, location, name } = this.#options;
    const failure = failureTracker.findCaught(location.taskId);
    if (failure?.name !== name) return undefined;
    // Deferred by a microtask, so that calls started concurrently do not count as following this failure.
    return Promise.resolve().then(() => {
      this.#addToLog(failure.thrown, failure.occurrence ?? location.taskId, true);
      return failure;
    });
  }

  /** Records a failure, unless it was caused by cancellation of the enclosing attempt. */
  record(thrown: unknown): void {
    const { catcher, scope } = this.#options;
    if (catcher.isNamed) return;
    if (!scope.cancellation.stopped && !catcher.isAbandoned && !catcher.hasOutlivedCaller && !catcher.signal.aborted)
      this.#addToLog(thrown, scope.ports.ids.next(), false);
  }

  #addToLog(thrown: unknown, occurrence: string, wasStored: boolean): void {
    const { scope, failureTracker, catcher, location, name, after } = this.#options;
    const store = async (keep: boolean) => {
      const write = failureTracker.recordCaught(location, keep ? { name, after, occurrence, thrown } : undefined);
      if (scope.journal.persists && !scope.cancellation.root.stopped) await saveOrStopRun(scope, [write]);
    };
    catcher.failures.onFailure(location.taskId, occurrence, thrown);
    catcher.failures.add({ occurrence, thrown, store, wasStored });
  }
}

/** Stores pending writes for a task that is still running. */
export async function saveOrStopRun({ journal, cancellation }: RunScope, writes: readonly TaskWrites[]): Promise<void> {
  try {
    await journal.save(writes);
  } catch (thrown) {
    // A store error ends the run attempt even if user code catches it.
    if (thrown instanceof InfrastructureError) cancellation.root.stop(thrown);
    throw thrown;
  }
}
