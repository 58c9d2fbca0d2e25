/**
 * Makes every replay of a task see its results in the same order. Durable calls, subgraphs and waits are identified by their
 * position, so concurrent branches that went on in another order would receive each other's results.
 */
import { encodeValue } from "../../checkpoint/codec/state-codec.ts";
import { saveOrStopRun } from "../durable-calls/failure-replay.ts";
import type { FailureTracker } from "../durable-calls/failure-tracker.ts";
import type { CallKind } from "../execution/run-scope-types.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";

export interface CallRef {
  readonly kind: CallKind;
  readonly index: number;
}

/** The keys of a task's results in the order of delivery, from `segments` pending writes. */
interface StoredOrder {
  readonly keys: string[];
  segments: number;
  /** The last of `keys`, which wait for `lastWrite` to end. A crash must not leave a gap between segments. */
  readonly queued: string[];
  lastWrite?: Promise<void>;
}

interface HeldResult {
  readonly call: CallRef;
  readonly release: () => void;
}

/** Stands for the next result of a child. The child log has the order of those. */
const childKey = "child";
/** The orders in each superstep, which the retries of a task share. */
const storedOrders: WeakMap<FailureTracker, Map<string, StoredOrder>> = new WeakMap();

export class ResultOrder {
  readonly #attempt: TaskAttempt;
  readonly #id: string;
  readonly #stored: StoredOrder;
  readonly #counts: Record<CallKind, number> = { task: 0, subgraph: 0, wait: 0 };
  readonly #held: Map<string, HeldResult> = new Map();
  /** Replaying a subgraph reads the store, so its turn has to wait for it. */
  readonly #runningSubgraphs: Set<string> = new Set();
  /** The results that were missing at their turn, as after asynchronous work that the engine does not track. */
  readonly #skipped: Set<string> = new Set();
  /** The results that were delivered after the stored ones. */
  #unstored: string[] = [];
  #cursor = 0;

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
    this.#id = `${attempt.taskId}/${attempt.options.whole ? "part-order" : "order"}`;
    this.#stored = readStoredOrder(attempt, this.#id);
  }

  get isReplaying(): boolean {
    return this.#cursor < this.#stored.keys.length;
  }

  /** Whether an earlier execution finished the task's next durable call without storing an order. */
  get isMissing(): boolean {
    const { options, taskId } = this.#attempt;
    return this.#stored.keys.length === 0 && options.calls.stored(`${taskId}/${this.#attempt.callCount}`) !== undefined;
  }

  get hasHeld(): boolean {
    return this.#held.size > 0;
  }

  onCalled(kind: CallKind, work: Promise<unknown>): CallRef {
    const call = { kind, index: this.#counts[kind]++ };
    if (kind === "subgraph") {
      const done = () => this.#runningSubgraphs.delete(keyOf(call));
      this.#runningSubgraphs.add(keyOf(call));
      work.then(done, done);
    }
    return call;
  }

  /** Notes a result that the task received before it had children. */
  onDelivered(call: CallRef, hasFailed: boolean): void {
    this.#unstored.push(keyOf(call, hasFailed));
  }

  /** Stores the order of those results. */
  async storeDelivered(): Promise<void> {
    const { isAbandoned, options } = this.#attempt;
    if (this.#unstored.length > 0 && !isAbandoned && !options.scope.cancellation.stopped) await this.#store([]);
  }

  /** Resolves at the result's turn. */
  hold(call: CallRef, hasFailed: boolean): Promise<void> | undefined {
    const key = keyOf(call, hasFailed);
    if (this.#skipped.has(key)) return undefined;
    return new Promise((release) => this.#held.set(key, { call, release }));
  }

  /** For a task without children: delivers one held result, and says whether its turn was stored. */
  releaseNext(): "stored" | "new" | undefined {
    if (!this.hasHeld) return undefined;
    const stored = this.#takeStoredTurn(false, false);
    if (!stored && this.isReplaying) return undefined;
    const key = stored ?? this.#held.keys().next().value!;
    if (!stored) this.#unstored.push(key);
    void this.#release(key);
    return stored ? "stored" : "new";
  }

  releaseAll(): void {
    for (const { release } of this.#held.values()) release();
    this.#held.clear();
  }

  /**
   * Takes one step. Returns `child` if a child's result is next, a promise to await before the next step, or undefined if
   * nothing can be delivered. `isBusy` says that a call for a child is in progress, which may produce further results.
   */
  advance(hasChildResult: boolean, isBusy: boolean): "child" | Promise<void> | undefined {
    if (!hasChildResult && this.#held.size === 0) return undefined;
    const stored = this.#takeStoredTurn(hasChildResult, isBusy);
    if (stored) return stored === childKey ? "child" : this.#release(stored);
    if (this.isReplaying) return undefined;
    if (hasChildResult) {
      this.#unstored.push(childKey);
      return "child";
    }
    // A child that has ended wins a race against a wait, as it may already have done in an earlier execution.
    const due = [...this.#held].filter(([, { call }]) => call.kind !== "wait" || !isBusy);
    return due.length > 0 ? this.#store(due.map(([key]) => key)) : undefined;
  }

  /** Moves past the next stored key whose result is present, unless an earlier one is still expected. */
  #takeStoredTurn(hasChildResult: boolean, isBusy: boolean): string | undefined {
    while (this.isReplaying) {
      const key = this.#stored.keys[this.#cursor]!;
      const isPresent = key === childKey ? hasChildResult : this.#held.has(key);
      if (!isPresent && (isBusy || this.#runningSubgraphs.has(key))) break;
      this.#cursor++;
      if (isPresent) return key;
      this.#skipped.add(key);
    }
    return undefined;
  }

  async #release(key: string): Promise<void> {
    this.#held.get(key)!.release();
    this.#held.delete(key);
  }

  /** The task may act on a result only once its turn is stored. */
  #store(next: readonly string[]): Promise<void> {
    const stored = this.#stored;
    const isWriteQueued = stored.queued.length > 0;
    for (const key of [...this.#unstored, ...next]) {
      stored.keys.push(key);
      stored.queued.push(key);
    }
    this.#cursor += this.#unstored.length;
    this.#unstored = [];
    if (!isWriteQueued) stored.lastWrite = stored.lastWrite?.then(() => this.#writeSegment()) ?? this.#writeSegment();
    return stored.lastWrite!;
  }

  #writeSegment(): Promise<void> {
    const { scope, location, task } = this.#attempt.options;
    const result = this.#stored.queued.splice(0);
    const { ns, checkpointId } = location;
    const taskId = `${this.#id}-${this.#stored.segments++}`;
    const data = encodeValue({ name: "order", result });
    return saveOrStopRun(scope, [{ ns, checkpointId, taskId, path: `${task.path}/order`, kind: "done", data }]);
  }
}

/** A call that failed may succeed in a retry, and then takes a new turn. */
function keyOf({ kind, index }: CallRef, hasFailed = false): string {
  return `${kind}${index}${hasFailed ? "-failed" : ""}`;
}

function readStoredOrder({ options: { calls } }: TaskAttempt, id: string): StoredOrder {
  const orders = storedOrders.get(calls.failureTracker) ?? new Map<string, StoredOrder>();
  const order = orders.get(id) ?? { keys: [], segments: 0, queued: [] };
  storedOrders.set(calls.failureTracker, orders.set(id, order));
  for (; ; order.segments++) {
    const segment = calls.stored(`${id}-${order.segments}`);
    if (!segment) return order;
    for (const key of segment.result as string[]) order.keys.push(key);
  }
}
