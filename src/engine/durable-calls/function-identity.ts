/**
 * Recognizes a task's function in a later attempt. Two closures with one source may capture different values, whereas one function
 * with equal arguments makes the same call from any statement.
 */

const ids: WeakMap<object, string> = new WeakMap();

/** Marks a function that was defined outside any run. Its source then identifies it in every process. */
export function markStatic(run: object): void {
  ids.set(run, "static");
}

/** Returns undefined for an inline function, which is new in each call. */
export function identifyFunction(run: unknown): string | undefined {
  if (typeof run !== "function") return undefined;
  if (run.name && !ids.has(run)) ids.set(run, crypto.randomUUID());
  return ids.get(run);
}
