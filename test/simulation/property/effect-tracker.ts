// Tracks a graph's side effects, as reported by its nodes rather than by the engine.

import { MemorySaver, type NodeContext, type Saver } from "../../../src/mod.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";

interface Execution {
  readonly ns: string;
  readonly checkpointId: string;
  readonly id: string;
  count: number;
}

export interface Effects {
  /** The distinct effects, after deduplication by idempotency key. */
  readonly keys: readonly string[];
  /** Effects whose idempotency key changed when they ran again. */
  readonly unstableKeys: readonly string[];
  /** Work that ran again although it was not in flight at the crash. */
  readonly ranAgain: readonly string[];
}

export class EffectTracker {
  readonly #keys: Set<string> = new Set();
  readonly #keyOf: Map<string, string> = new Map();
  readonly #unstableKeys: Set<string> = new Set();
  readonly #executions: Map<string, Execution> = new Map();
  /** Each graph's latest superstep. All earlier ones are stored. */
  readonly #steps: Map<string, number> = new Map();
  /** When tasks returned, by superstep. */
  readonly #ends: Map<string, Map<string, number>> = new Map();
  readonly #stored: Set<string> = new Set();
  /** Tasks whose results were stored as pending writes. */
  readonly #done: Set<string> = new Set();
  readonly #notStored: Set<string> = new Set();
  readonly #ranAgain: Set<string> = new Set();
  #baseline: ReadonlyMap<string, number> | undefined;

  recordEffect(ctx: NodeContext, what: string): void {
    const { ns, checkpointId, idempotencyKey, retryAttempt, step } = ctx;
    const task = taskOf(ctx);
    this.#keys.add(`${idempotencyKey} ${what}`);
    // A node's `ctx` has the key of the durable call that reads it.
    const effect = `${task} ${what}`;
    if ((this.#keyOf.get(effect) ?? idempotencyKey) !== idempotencyKey) this.#unstableKeys.add(effect);
    this.#keyOf.set(effect, idempotencyKey);
    const id = `${effect}, attempt ${retryAttempt}`;
    const seen = this.#executions.get(id) ?? { ns, checkpointId, id, count: 0 };
    seen.count++;
    this.#executions.set(id, seen);
    const latest = this.#steps.get(ns) ?? step;
    if (step < latest) this.#ranAgain.add(`${id}: step ${step} after ${latest}`);
    if (this.#stored.has(effect)) this.#ranAgain.add(`${id}: ran again after it was stored`);
    this.#steps.set(ns, Math.max(step, latest));
    this.#ends.get(superstepOf(ctx))?.delete(task);
  }

  /** Records that a durable call returned. With `sync` durability, its result is stored by then. */
  recordReturn(ctx: NodeContext, what: string): void {
    this.#stored.add(`${taskOf(ctx)} ${what}`);
  }

  recordTaskEnd(ctx: NodeContext): void {
    const superstep = superstepOf(ctx);
    const ends = this.#ends.get(superstep) ?? new Map<string, number>();
    this.#ends.set(superstep, ends.set(taskOf(ctx), ctx.ports.clock.monotonicMs()));
  }

  /**
   * Checks that sibling tasks that finished before `sinceMs` have been stored. Applies only to the undisturbed run,
   * because tasks of a simulated dead process keep running.
   */
  checkSiblingsStored(ctx: NodeContext, sinceMs: number): void {
    if (this.#baseline) return;
    for (const [task, endMs] of this.#ends.get(superstepOf(ctx)) ?? []) {
      if (endMs <= sinceMs && !this.#done.has(task)) this.#notStored.add(task);
    }
  }

  /** Returns a factory of savers on one memory store, whose task writes are tracked. */
  store(): () => Saver {
    const store = new MemoryStore();
    const seen = this.#done;
    return () => {
      const saver = new MemorySaver({ store });
      const putWrites = saver.putWrites.bind(saver);
      saver.putWrites = async (requests) => {
        const results = await putWrites(requests);
        for (const { writes } of requests) for (const { ns, taskId } of writes) seen.add(taskOf({ ns, taskId }));
        return results;
      };
      return saver;
    };
  }

  /** Finished tasks that were not stored while a sibling was still running. */
  get notStored(): readonly string[] {
    return [...this.#notStored];
  }

  clear(): void {
    for (const all of [this.#keys, this.#keyOf, this.#unstableKeys, this.#executions, this.#steps]) all.clear();
    for (const all of [this.#ends, this.#stored, this.#ranAgain, this.#done]) all.clear();
  }

  /** With `strict`, only the tasks of one superstep per graph may have run again, and only once. */
  effects(strict: boolean): Effects {
    this.#baseline ??= new Map([...this.#executions].map(([id, { count }]) => [id, count]));
    return {
      keys: [...this.#keys].sort(),
      unstableKeys: [...this.#unstableKeys],
      ranAgain: strict ? [...this.#ranAgain, ...this.#excessExecutions(this.#baseline)] : [],
    };
  }

  #excessExecutions(baseline: ReadonlyMap<string, number>): readonly string[] {
    const crashedSupersteps = new Map<string, string>();
    const violations: string[] = [];
    for (const { id, ns, checkpointId, count } of this.#executions.values()) {
      const extra = count - (baseline.get(id) ?? 0);
      if (extra <= 0) continue;
      const superstep = crashedSupersteps.get(ns) ?? checkpointId;
      crashedSupersteps.set(ns, superstep);
      if (extra > 1 || superstep !== checkpointId) violations.push(`${id}: ${extra} extra executions`);
    }
    return violations;
  }
}

function taskOf({ ns, taskId }: Pick<NodeContext, "ns" | "taskId">): string {
  return JSON.stringify([ns, taskId]);
}

function superstepOf({ ns, checkpointId }: NodeContext): string {
  return JSON.stringify([ns, checkpointId]);
}
