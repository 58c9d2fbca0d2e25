/** Watches all executions of a program, and records the first thing that a durable run must never do. */
import { isDeepStrictEqual } from "node:util";
import { answerTo, type Call, hasSwallowedPause, resultMarker } from "./interpreter.ts";
import { type Pause, type Program, sleepMs } from "./program.ts";
import type { Reference } from "./reference.ts";

export interface Violation {
  /** Groups similar violations. The shrinker keeps it the same. */
  readonly kind: string;
  readonly detail: string;
}

export class Monitor {
  violation: Violation | undefined;
  readonly #program: Program;
  readonly #reference: Reference;
  readonly #finishedTasks: Set<string> = new Set();
  readonly #keyByTask: Map<string, string> = new Map();
  readonly #taskByKey: Map<string, string> = new Map();
  readonly #sleepStartsMs: Map<string, number> = new Map();
  readonly #caughtClasses: Map<string, string> = new Map();

  constructor(program: Program, reference: Reference) {
    this.#program = program;
    this.#reference = reference;
  }

  /** `key` is undefined without an async context, where a task cannot read its own idempotency key. */
  onTaskStarted({ id, scope }: Call, key: string | undefined): void {
    if (scope.followsPause) this.#report("a task ran after a caught pause", id);
    if (scope.isPauseCleanup) return;
    if (!this.#reference.tasks.has(id)) this.#report("a task ran that the reference does not run", id);
    if (this.#finishedTasks.has(id) && !scope.restarts) this.#report("a finished task ran again", id);
    if (key === undefined) return;
    const owner = remember(this.#taskByKey, key, id);
    if (owner !== id) this.#report("two tasks had one idempotency key", `${owner} and ${id} had ${key}`);
    const firstKey = remember(this.#keyByTask, id, key);
    if (firstKey !== key && scope.restarts !== "child")
      this.#report("a task's idempotency key changed", `${id} had ${firstKey}, then ${key}`);
  }

  /** A task has finished once its result is stored, even if the process dies before the caller gets it. */
  onStored(data: Uint8Array): void {
    const text = Buffer.from(data).toString();
    for (const id of this.#reference.tasks) if (text.includes(resultMarker(id))) this.#finishedTasks.add(id);
  }

  onSleepStarted({ id }: Call, nowMs: number): void {
    remember(this.#sleepStartsMs, id, nowMs);
  }

  onResult({ id, step, scope }: Call, value: unknown, nowMs: number): void {
    if (scope.isPauseCleanup) return;
    // The reference never asks a question that follows a swallowed one.
    const expected = step.kind === "question" && scope.followsPause ? answerTo(id) : this.#reference.results.get(id);
    if (!isDeepStrictEqual(value, expected)) {
      const kind = hasSwallowedPause(value) ? "a pause was skipped" : `a ${step.kind} got a wrong value`;
      this.#report(kind, `${id} got ${JSON.stringify(value)}, expected ${JSON.stringify(expected)}`);
    }
    if (step.kind === "task") this.#finishedTasks.add(id);
    if (step.kind !== "sleep") return;
    const sleptMs = nowMs - this.#sleepStartsMs.get(id)!;
    if (sleptMs < sleepMs(step as Pause)) this.#report("a sleep ended early", `${id} took ${sleptMs} ms`);
  }

  /** Under strict replay, even a custom error has the same class in every execution. */
  onCaught({ id }: Call, error: Error): void {
    const { name } = error.constructor;
    const first = remember(this.#caughtClasses, id, name);
    if (first !== name && (this.#program.isStrict || error.name !== "CustomError"))
      this.#report("a caught error changed class", `${id} caught ${first}, then ${name}`);
  }

  #report(kind: string, detail: string): void {
    this.violation ??= { kind, detail };
  }
}

/** Returns the first value that was given for a key. */
function remember<Value>(map: Map<string, Value>, key: string, value: Value): Value {
  if (!map.has(key)) map.set(key, value);
  return map.get(key)!;
}
