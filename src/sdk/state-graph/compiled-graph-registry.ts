/**
 * Finds graphs by name for child runs that execute in this process, when no parent has passed the graph itself since the process
 * started. On a cluster, workers say which graphs they serve.
 */
import type { Plan } from "../../engine/graph/execution-plan.ts";

interface GraphsOfName {
  latest: Plan;
  count: number;
  /** The earlier graphs by their compile index, for as long as their parents hold them. */
  readonly earlier: Map<number, WeakRef<Plan>>;
}

const maxNames = 256;
const maxEarlierGraphs = 4_096;
const byName: Map<string, GraphsOfName> = new Map();
/** How many graphs of the same name preceded each one. The key is `Plan.nodes`, which the copies of a graph share. */
const compileIndexes: WeakMap<object, number> = new WeakMap();

export function registerPlan(plan: Plan): void {
  const graphs = byName.get(plan.name) ?? { latest: plan, count: 0, earlier: new Map() };
  if (!compileIndexes.has(plan.nodes)) {
    const { latest, count, earlier } = graphs;
    if (count > 0 && typeof WeakRef === "function") earlier.set(count - 1, new WeakRef(latest));
    earlier.delete(count - 1 - maxEarlierGraphs);
    compileIndexes.set(plan.nodes, graphs.count++);
  }
  if (compileIndexes.get(plan.nodes) === graphs.count - 1) graphs.latest = plan;
  byName.delete(plan.name);
  byName.set(plan.name, graphs);
  if (byName.size > maxNames) byName.delete(byName.keys().next().value!);
}

/**
 * Returns the graph that was compiled last under a name. A factory that has built several parents, each with its own child, is the
 * exception: the n-th parent then gets the n-th child. `isAmbiguous` says that only the order of compilation supports the choice.
 *
 * @param isCalledByName Such a call always gets the latest graph, since its parent does not keep an earlier one alive.
 */
export function findPlan(
  name: string,
  root: Plan,
  isCalledByName: boolean,
): { readonly plan: Plan; readonly isAmbiguous: boolean } | undefined {
  const children = name === "graph" ? undefined : byName.get(name);
  if (!children) return undefined;
  const [index = 0, rootCount = 0] = [compileIndexes.get(root.nodes), byName.get(root.name)?.count];
  const isAmbiguous = children.count > 1 && index < rootCount - 1;
  const own =
    isAmbiguous && !isCalledByName && children.count === rootCount ? children.earlier.get(index)?.deref() : undefined;
  return { plan: own ?? children.latest, isAmbiguous };
}
