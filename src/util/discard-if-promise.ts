/** Guards against async functions in places that need a synchronous callback, such as reducers. */
import { readProperty } from "./read-property.ts";

/**
 * Returns true if a callback that must be synchronous returned a promise. The promise's rejection is suppressed,
 * because an unhandled rejection would crash the process.
 */
export function discardIfPromise(answer: unknown): boolean {
  if (typeof readProperty(answer, "then") !== "function") return false;
  Promise.resolve(answer).catch(() => undefined);
  return true;
}
