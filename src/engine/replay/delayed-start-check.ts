/**
 * A task's function normally starts during its call. If it first has to wait for a write, a rate limit or a cache, its caller
 * continues, and may change what the function is going to read. So may the caller of a subgraph, which never starts at once.
 */
import { isObject, isPlainObject } from "../../run/request/field-validators.ts";
import { branchOf, readFrames } from "../durable-calls/stack-trace.ts";
import type { Call, ReplayProblems } from "./replay-problems.ts";

export class DelayedStartCheck {
  readonly #problems: ReplayProblems;
  /** The functions of the tasks that have been delayed since the last `await`, by their stack traces. */
  readonly #functions: Map<string, unknown> = new Map();

  constructor(problems: ReplayProblems) {
    this.#problems = problems;
  }

  /** Call this before the caller continues. Returns the check to run before the function starts. */
  watch(call: Call): () => void {
    const isInLoop = call.kind === "task" && this.#isClosureInLoop(call);
    const before = listContents(call.args);
    const hasChanged = () => !areSame(before, listContents(call.args));
    let wasChangedByCaller: boolean | undefined;
    const compare = () => (wasChangedByCaller ??= hasChanged());
    queueMicrotask(() => {
      this.#functions.clear();
      compare();
    });
    return () => {
      if (compare()) this.#problems.failOrWarnOncePerNode("replay-arguments-mutated", call);
      // A later change may be that of an earlier task, which a function that had started at once would see too.
      else if (hasChanged()) this.#problems.warnOncePerNode("replay-arguments-mutated", call);
      else if (isInLoop) this.#problems.warnOncePerNode("replay-closure-delayed", call);
    };
  }

  /** The variables of a closure cannot be read. A loop is what usually changes them, whereas each callback of `map` has its own. */
  #isClosureInLoop({ trace, run }: Call): boolean {
    const frames = trace ? readFrames(trace) : [];
    if (
      frames.length === 0 ||
      frames.some((frame) => /^(map|flatMap|forEach|from)$/.test(frame.getFunctionName() ?? ""))
    )
      return false;
    const site = branchOf(frames) + frames.map((frame) => `${frame.getLineNumber()}:${frame.getColumnNumber()}`).join();
    const previous = this.#functions.get(site) ?? run;
    this.#functions.set(site, run);
    return previous !== run;
  }
}

/** Lists everything inside the arguments. Unlike a hash, this takes no longer for a long string. */
function listContents(args: readonly unknown[]): unknown[] {
  const contents = [...args];
  const visited = new Set<unknown>();
  for (const value of contents) {
    if (typeof value !== "object" || !value || visited.has(value)) continue;
    visited.add(value);
    for (const part of partsOf(value)) contents.push(part);
  }
  return contents;
}

function partsOf(value: object): Iterable<unknown> {
  if (Array.isArray(value) || value instanceof Set) return value;
  if (value instanceof Map) return [...value].flat();
  if (value instanceof Date) return [value.getTime()];
  if (value instanceof URL || value instanceof URLSearchParams) return [String(value)];
  if (ArrayBuffer.isView(value))
    return [
      new Uint8Array(value.buffer, value.byteOffset, value.byteLength).reduce((sum, byte) => (sum * 257 + byte) | 0, 0),
    ];
  // A getter may return a new object each time.
  const fields = Object.keys(value).flatMap((key) => [key, Object.getOwnPropertyDescriptor(value, key)?.value]);
  // An instance that holds other objects may be a client or a pool, whose state changes all the time.
  return isPlainObject(value) || !fields.some(isObject) ? fields : [];
}

function areSame(a: readonly unknown[], b: readonly unknown[]): boolean {
  return a.length === b.length && a.every((value, index) => Object.is(value, b[index]));
}
