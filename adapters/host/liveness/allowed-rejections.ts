/**
 * Keeps the engine's own refusals from ending the process:
 *
 * 1. A node calls an async helper, and pauses before it awaits the helper's promise.
 * 2. The helper calls a subgraph, and the engine refuses.
 * 3. The helper's promise rejects. The node will never handle that, and the engine cannot reach the promise.
 *
 * A process gets the listener only after a refusal, and its other rejections have their usual effect.
 */
import process from "node:process";
import { emitWarning } from "../../../src/util/optional-runtime-apis.ts";

const allowed: WeakSet<Error> = new WeakSet();
/** Also ends the search in a cycle of causes. */
const maxCauseDepth = 8;
let hasWarned = false;

export function allowUnhandled(error: Error): void {
  allowed.add(error);
  if (!process.listeners("unhandledRejection").includes(onUnhandled)) process.on("unhandledRejection", onUnhandled);
}

/** Returns the allowed error that `thrown` is, or has among its causes. */
export function findAllowedError(thrown: unknown, depth = 0): Error | undefined {
  if (!(thrown instanceof Error) || depth > maxCauseDepth) return undefined;
  return allowed.has(thrown) ? thrown : findAllowedError(thrown.cause, depth + 1);
}

function onUnhandled(reason: unknown): void {
  const error = findAllowedError(reason);
  if (error) {
    if (!hasWarned) emitWarning(error.message);
    hasWarned = true;
  } else if (process.listenerCount("unhandledRejection") === 1) {
    // A listener turns off the runtime's default, which depends on its flags. Repeat the rejection without one.
    queueMicrotask(() => {
      process.off("unhandledRejection", onUnhandled);
      void Promise.reject(reason);
    });
  }
}
