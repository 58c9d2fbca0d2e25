/** Reports an object that the function has changed while a task still needed its earlier value. */
import { hashArguments } from "../durable-calls/call-signature.ts";
import type { Call, ReplayProblems } from "./replay-problems.ts";

/** Without a checkpointer, a retry gets the very object that a task returned. */
const resultHashes: WeakMap<object, string> = new WeakMap();

export function rememberUnstoredResult(result: unknown): void {
  if (isMutable(result)) resultHashes.set(result, hashArguments([result]));
}

/** Restoring the result would be no safer, because a finished task may have made the change. */
export function checkUnstoredResult(call: Call, result: unknown, problems: ReplayProblems): void {
  const before = isMutable(result) && resultHashes.get(result);
  if (before && before !== hashArguments([result])) problems.failOrWarn("replay-result-mutated", call);
}

/** Call this for a task that has to wait for a write, so that its caller continues first. */
export function watchArguments(call: Call, problems: ReplayProblems): void {
  if (!call.args.some(isMutable)) return;
  const before = hashArguments(call.args);
  queueMicrotask(() => {
    if (before !== hashArguments(call.args)) problems.warnOncePerNode("replay-arguments-mutated", call);
  });
}

function isMutable(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}
