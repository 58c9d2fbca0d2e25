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

  get isStored(): boolean {
    return this.#stored.segments > 0;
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

  /** Stores the order of those results. A single one has no order to keep. */
  async storeDelivered(): Promise<void> {
    if (this.#unstored.length > 1) await this.#store([]);
  }

  /** Resolves at the result's turn. */
  hold(call: CallRef, hasFailed: boolean): Promise<void> | undefined {
    const key = keyOf(call, hasFailed);
    if (this.#skipped.has(key)) return undefined;
    return new Promise((release) => this.#held.set(key, { call, release }));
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
    for (const { keys } = this.#stored; this.#cursor < keys.length; ) {
      const key = keys[this.#cursor]!;
      const isPresent = key === childKey ? hasChildResult : this.#held.has(key);
      if (!isPresent && (isBusy || this.#runningSubgraphs.has(key))) return undefined;
      this.#cursor++;
      if (isPresent) return key === childKey ? "child" : this.#release(key);
      this.#skipped.add(key);
    }
    if (hasChildResult) {
      this.#unstored.push(childKey);
      return "child";
    }
    // A child that has ended wins a race against a wait, as it may already have done in an earlier execution.
    const due = [...this.#held].filter(([, { call }]) => call.kind !== "wait" || !isBusy);
    return due.length > 0 ? this.#store(due.map(([key]) => key)) : undefined;
  }

  async #release(key: string): Promise<void> {
    this.#held.get(key)!.release();
    this.#held.delete(key);
  }

  /** The task may act on a result only once its turn is stored. */
  #store(next: readonly string[]): Promise<void> {
    const { scope, location, task } = this.#attempt.options;
    const result = [...this.#unstored, ...next];
    for (const key of result) this.#stored.keys.push(key);
    this.#cursor += this.#unstored.length;
    this.#unstored = [];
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
  const order = orders.get(id) ?? { keys: [], segments: 0 };
  storedOrders.set(calls.failureTracker, orders.set(id, order));
  for (; ; order.segments++) {
    const segment = calls.stored(`${id}-${order.segments}`);
    if (!segment) return order;
    for (const key of segment.result as string[]) order.keys.push(key);
  }
}
