/**
 * Finds graphs by name for child runs that execute in this process, when no parent has passed the graph itself since the process
 * started. On a cluster, workers say which graphs they serve.
 */
import type { Plan } from "../../engine/graph/execution-plan.ts";

/** The graphs of one name. */
interface Namesakes {
  latest: Plan;
  count: number;
  /** The earlier graphs by their number, for as long as their parents hold them. */
  readonly earlier: Map<number, WeakRef<Plan>>;
}

const maxNames = 256;
const maxEarlierGraphs = 4_096;
const byName: Map<string, Namesakes> = new Map();
/** How many graphs of the same name preceded each one. The key is `Plan.nodes`, which the copies of a graph share. */
const numbers: WeakMap<object, number> = new WeakMap();

export function registerPlan(plan: Plan): void {
  const namesakes = byName.get(plan.name) ?? { latest: plan, count: 0, earlier: new Map() };
  if (!numbers.has(plan.nodes)) {
    const { latest, count, earlier } = namesakes;
    if (count > 0 && typeof WeakRef === "function") earlier.set(count - 1, new WeakRef(latest));
    earlier.delete(count - 1 - maxEarlierGraphs);
    numbers.set(plan.nodes, namesakes.count++);
  }
  if (numbers.get(plan.nodes) === namesakes.count - 1) namesakes.latest = plan;
  byName.delete(plan.name);
  byName.set(plan.name, namesakes);
  if (byName.size > maxNames) byName.delete(byName.keys().next().value!);
}

/**
 * Returns the graph that was compiled last under a name. A factory that has built several parents, each with its own child, is the
 * exception: the n-th parent then gets the n-th child. `isAmbiguous` says that only the order of compilation supports the choice.
 */
export function findPlan(name: string, root: Plan): { readonly plan: Plan; readonly isAmbiguous: boolean } | undefined {
  const children = name === "graph" ? undefined : byName.get(name);
  if (!children) return undefined;
  const [number = 0, rootCount = 0] = [numbers.get(root.nodes), byName.get(root.name)?.count];
  const isAmbiguous = children.count > 1 && number < rootCount - 1;
  const own = isAmbiguous && children.count === rootCount ? children.earlier.get(number)?.deref() : undefined;
  return { plan: own ?? children.latest, isAmbiguous };
}
