/**
 * Recognizes a task's function or a subgraph in a later attempt. Two closures with one source may capture different values, whereas
 * one function with equal arguments makes the same call from any statement.
 */

/** The function of a task, or the plan of a subgraph. */
export interface Callee {
  readonly name: string;
}

/** These IDs hold only within this process. */
const ids: WeakMap<object, string> = new WeakMap();
const staticFunctions: WeakSet<object> = new WeakSet();
const staticCountBySource: Map<string, number> = new Map();

/** Marks a function that was defined outside any run. Unless a factory makes several, its source identifies it in every process. */
export function markStatic(run: object): void {
  if (staticFunctions.has(run)) return;
  staticFunctions.add(run);
  staticCountBySource.set(String(run), (staticCountBySource.get(String(run)) ?? 0) + 1);
}

/** Returns undefined for an inline function, which is new in each call. */
export function identifyFunction(run: Callee | undefined): string | undefined {
  const isStatic = run && staticFunctions.has(run);
  if (!run || !(isStatic || run.name)) return undefined;
  if (isStatic && staticCountBySource.get(String(run)) === 1) return "static";
  if (!ids.has(run)) ids.set(run, crypto.randomUUID());
  return ids.get(run);
}
