/**
 * Keeps durable calls and subgraphs at their stored positions when untracked work, such as a `fetch`, makes concurrent branches
 * reach them in another order. Arguments may change between executions, as timestamps do, so they only delay a call and never
 * identify it. They reorder nothing in a task without untracked work between its calls.
 */
import { stringifyTagged } from "../../checkpoint/codec/state-codec.ts";
import { AgentmaticError } from "../../errors.ts";
import type { TimeoutScope } from "../../policy/timeout.ts";
import { hash } from "../../util/string-hash.ts";
import type { RunScope } from "../execution/run-scope-types.ts";
import type { CallTiming, CallTimingTracker } from "./call-timing.ts";

/** What is stored with a call, so that a replay can recognize it. */
export interface CallSignature {
  /** A hash of the sequence, name and arguments, numbered among equal calls. Absent without serializable arguments. */
  readonly key?: string;
  readonly timing?: CallTiming;
}

/** The signatures of a sequence's stored calls. */
export interface StoredSignatures {
  readonly indexByKey: Map<string, number>;
  readonly timingByIndex: Map<number, CallTiming>;
  /** Also has the timings of this execution's calls. */
  readonly timings: Set<CallTiming>;
}

export function emptySignatures(): StoredSignatures {
  return { indexByKey: new Map(), timingByIndex: new Map(), timings: new Set() };
}

export interface FinishedCalls {
  /** Returns the finished call with this ID, if an earlier attempt or run stored one. */
  stored(id: string): ({ readonly name: string; readonly result: unknown } & CallSignature) | undefined;
  signaturesOf(sequenceId: string): StoredSignatures;
}

/** The durable calls or the subgraphs of an attempt. The n-th is stored as `${id}/${n}`. */
interface CallSequence {
  readonly id: string;
  readonly kind: "task" | "graph";
  nextIndex(): number;
}

interface CallingAttempt {
  readonly options: { readonly scope: RunScope; readonly calls: FinishedCalls; readonly retryAttempt: number };
  readonly callTiming: CallTimingTracker;
  readonly isExecuting: boolean;
  readonly runningChildren: number;
  readonly graceMs: number;
  readonly isUnordered: boolean;
  readonly timeout: TimeoutScope | undefined;
  trackChild<T>(work: Promise<T>): Promise<T>;
}

interface Call extends CallSignature {
  readonly name: string;
  readonly storedIndex: number | undefined;
  /** The first call has no timing, but after an `await` it too may follow untracked work. */
  readonly isFirstAfterAwait: boolean;
  readonly batch: Batch;
}

/** Calls that were made synchronously, as by `items.map`. */
interface Batch {
  size: number;
  /** The stored position of the first call, as long as the batch repeats consecutive stored calls. */
  storedStart: number | undefined;
}

/** How long calls wait for an earlier one before they take their positions in the order of arrival. */
const maxHoldMs = 3_000;
/** The part of an attempt's timeout that this wait may use. */
const maxTimeoutShare = 0.25;

export class CallMatcher {
  readonly #attempt: CallingAttempt;
  readonly #sequence: CallSequence;
  readonly #signatures: StoredSignatures;
  readonly #occurrences: Map<string, number> = new Map();
  readonly #held: Map<Call, () => void> = new Map();
  readonly #keylessNames: Set<string> = new Set();
  readonly #unorderedNames: Set<string> = new Set();
  #batch: Batch | undefined;
  #isReleasing = false;
  #hasTimedOut = false;
  #hasWarned = false;
  #cancelTimer: (() => void) | undefined;

  constructor(attempt: CallingAttempt, sequence: CallSequence) {
    this.#attempt = attempt;
    this.#sequence = sequence;
    this.#signatures = attempt.options.calls.signaturesOf(sequence.id);
  }

  /** Calls `start`, which takes the sequence's next position, when it is this call's turn. */
  admit<T>(name: string, args: readonly unknown[], start: (signature: CallSignature) => Promise<T>): Promise<T> {
    const isFirstAfterAwait = this.#attempt.callTiming.isFirstCall && !this.#attempt.isExecuting;
    const signature = this.#createSignature(name, args);
    const { key } = signature;
    if (!key) this.#checkKeylessCall(name);
    const storedIndex = key ? this.#signatures.indexByKey.get(key) : undefined;
    const call = { ...signature, name, storedIndex, isFirstAfterAwait, batch: this.#joinBatch(storedIndex) };
    const run = () => this.#reportSwap(call) ?? start(signature);
    if (this.#held.size === 0 && !this.#isEarly(call)) return run();
    const turn = new Promise<void>((release) => this.#held.set(call, release));
    this.#releaseNext();
    const result = this.#attempt.trackChild(turn).then(() => {
      const work = run();
      this.#held.delete(call);
      this.#isReleasing = false;
      this.#releaseNext();
      return work;
    });
    result.catch(() => undefined);
    return result;
  }

  #joinBatch(storedIndex: number | undefined): Batch {
    if (!this.#batch) {
      this.#batch = { size: 0, storedStart: storedIndex };
      queueMicrotask(() => {
        this.#batch = undefined;
      });
    }
    const { storedStart, size } = this.#batch;
    if (storedStart !== undefined && storedIndex !== storedStart + size) this.#batch.storedStart = undefined;
    this.#batch.size++;
    return this.#batch;
  }

  #createSignature(name: string, args: readonly unknown[]): CallSignature {
    const { callTiming, runningChildren } = this.#attempt;
    const timing = callTiming.classify(runningChildren > 0);
    callTiming.onActivity();
    if (timing) this.#signatures.timings.add(timing);
    const key = this.#nextKey(name, args);
    return { ...(key && { key }), ...(timing && { timing }) };
  }

  #nextKey(name: string, args: readonly unknown[]): string | undefined {
    const hashed = args.length > 0 && hashArguments(args);
    if (!hashed) return undefined;
    const content = hash(`${this.#sequence.id}/${name}/${hashed}`);
    const occurrence = this.#occurrences.get(content) ?? 0;
    this.#occurrences.set(content, occurrence + 1);
    return `${content}.${occurrence}`;
  }

  /** Calls of one name without arguments cannot be put back in order. */
  #checkKeylessCall(name: string): void {
    if (this.#keylessNames.has(name) && this.#expected?.timing === "concurrent") this.#warn(name);
    this.#keylessNames.add(name);
    if (!this.#attempt.isUnordered || this.#sequence.kind !== "task") return;
    if (this.#unorderedNames.has(name)) throw ambiguousError(name);
    // Calls that are made together come from one branch.
    queueMicrotask(() => this.#unorderedNames.add(name));
  }

  /** The stored call at the next position. */
  get #expected(): ReturnType<FinishedCalls["stored"]> {
    return this.#attempt.options.calls.stored(`${this.#sequence.id}/${this.#sequence.nextIndex()}`);
  }

  get #mayBeReordered(): boolean {
    const { timings } = this.#signatures;
    return timings.has("delayed") || timings.has("concurrent") || this.#attempt.graceMs > 0;
  }

  get #wasSuspended(): boolean {
    return this.#attempt.graceMs > 0 || this.#attempt.options.scope.waits?.hasAwaitedChildren === true;
  }

  #isEarly({ key, storedIndex, isFirstAfterAwait, batch }: Call): boolean {
    if (this.#hasTimedOut) return false;
    const mayHaveOvertaken = this.#mayBeReordered || isFirstAfterAwait;
    if (storedIndex === undefined) {
      // Unknown arguments have usually just changed. If branches were cut short, the call may be a new one instead.
      const { scope, retryAttempt } = this.#attempt.options;
      const wasCutShort = this.#wasSuspended || scope.attempt > 1 || retryAttempt > 1;
      return wasCutShort && mayHaveOvertaken && this.#expected?.key !== undefined;
    }
    if (storedIndex <= this.#sequence.nextIndex() || this.#expected?.key === key) return false;
    // Calls that are made together in both executions keep their order, unless they exactly repeat a later part.
    return this.#wereTogetherUpTo(storedIndex)
      ? mayHaveOvertaken && batch.storedStart !== undefined
      : this.#mayBeReordered;
  }

  /** Whether the stored calls from the next position to `last` began without untracked work between them. */
  #wereTogetherUpTo(last: number): boolean {
    for (let index = this.#sequence.nextIndex() + 1; index <= last; index++)
      if (this.#signatures.timingByIndex.get(index) !== "overlapping") return false;
    return true;
  }

  /** Without evidence of concurrent branches, a swap looks the same as a correct loop whose random arguments repeat. */
  #reportSwap({ name, key, storedIndex }: Call): Promise<never> | undefined {
    if (storedIndex === undefined || storedIndex >= this.#sequence.nextIndex()) return undefined;
    const expected = this.#expected;
    if (expected?.key === key) return undefined;
    // A real swap also had an early call, or pushes one past the stored positions.
    const isLikely = this.#mayBeReordered && (!expected || this.#hasTimedOut);
    if (isLikely && (this.#signatures.timings.has("concurrent") || this.#wasSuspended))
      return Promise.reject(swappedError(this.#sequence.kind, name));
    this.#warn(name);
    return undefined;
  }

  #warn(name: string): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    const { ports, runId } = this.#attempt.options.scope;
    const text = "A replay may have swapped the results of calls; put each fetch, timer or random choice in a task";
    ports.logger.log("warn", text, { runId, [this.#sequence.kind]: name });
  }

  #releaseNext(): void {
    if (this.#isReleasing) return;
    this.#cancelTimer?.();
    if (this.#held.size === 0) return;
    const next = this.#findNext();
    if (next) {
      this.#isReleasing = true;
      this.#held.get(next)!();
      return;
    }
    const { options, graceMs, timeout } = this.#attempt;
    const holdMs = timeout?.limitMs ? Math.min(maxHoldMs, timeout.limitMs * maxTimeoutShare) : maxHoldMs;
    this.#cancelTimer = options.scope.ports.timers.after(Math.max(holdMs, graceMs), () => {
      this.#hasTimedOut = true;
      this.#releaseNext();
    });
  }

  #findNext(): Call | undefined {
    const held = [...this.#held.keys()];
    const expected = this.#expected;
    if (!this.#mayBeReordered) return this.#isEarly(held[0]!) ? undefined : held[0];
    if (this.#hasTimedOut || !expected) return held.find((call) => !this.#isEarly(call));
    const named = held.filter(({ name }) => name === expected.name);
    const [first] = named;
    const keepsBatchOrder = first && first.batch.size > 1 && this.#wereTogetherUpTo(this.#sequence.nextIndex() + 1);
    if (keepsBatchOrder && !this.#isEarly(first)) return first;
    const rivals = keepsBatchOrder ? named.filter(({ batch }) => batch !== first.batch) : named;
    const next = rivals.find(({ key }) => key === expected.key) ?? first;
    return next && !this.#isEarly(next) ? next : undefined;
  }
}

/** Hashes call arguments. All unserializable arguments hash to the empty string. */
export function hashArguments(args: readonly unknown[]): string {
  try {
    return hash(stringifyTagged(args, "args"));
  } catch {
    return "";
  }
}

function ambiguousError(name: string): AgentmaticError {
  const text = `Calls of task "${name}" follow child runs and a plain fetch or timer, so a replay could mix up their results. Pass an argument that tells them apart, as in ctx.task("${name}", fn, item), or put the fetch or timer in a task.`;
  return new AgentmaticError("FailedPrecondition", text);
}

function swappedError(kind: CallSequence["kind"], name: string): AgentmaticError {
  const text = `Nondeterministic replay: the stored result of ${kind} "${name}" was given to an earlier call with other arguments. Make calls in the same order every time: in concurrent branches, put each fetch or timer in a task.`;
  return new AgentmaticError("FailedPrecondition", text);
}
