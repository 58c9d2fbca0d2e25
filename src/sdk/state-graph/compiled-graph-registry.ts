/**
 * Finds graphs by name for child runs that execute in this process, when no parent has passed the graph itself since the process
 * started. On a cluster, workers say which graphs they serve.
 *
 * A factory may compile several graphs of one name and version. Their compile offset is -1 for the last one before the root graph,
 * 0 for the first one after it, and so on. That is only evidence, since another process may compile them in another order.
 */
import type { Plan } from "../../engine/graph/execution-plan.ts";

interface Compilation {
  readonly index: number;
  readonly version: string;
  plan?: WeakRef<Plan>;
}

const maxRecentNames = 256;
const maxGraphsPerName = 4_096;
/** In the order of compilation. A graph stays available for as long as the application holds it. */
const byName: Map<string, Compilation[]> = new Map();
/** The latest graph of each recent name. The application may keep no reference to a graph that it only calls by name. */
const recent: Map<string, Plan> = new Map();
let sweepAtSize = 2 * maxRecentNames;
/** How many graphs preceded each one. The key is `Plan.nodes`, which the copies of a graph share. */
const compileIndexes: WeakMap<object, number> = new WeakMap();
let compiledCount = 0;

export function registerPlan(plan: Plan): void {
  const compiled = byName.get(plan.name) ?? [];
  byName.set(plan.name, compiled);
  if (!isRegistered(plan)) {
    compileIndexes.set(plan.nodes, compiledCount);
    compiled.push({ index: compiledCount++, version: plan.version });
    if (compiled.length > maxGraphsPerName) compiled.shift();
  }
  // An agent registers a copy of the graph that it has just compiled, and keeps only that copy.
  const last = compiled.at(-1);
  if (last && last.index !== compileIndexes.get(plan.nodes)) return;
  if (last && typeof WeakRef === "function") last.plan = new WeakRef(plan);
  recent.delete(plan.name);
  recent.set(plan.name, plan);
  if (recent.size > maxRecentNames) recent.delete(recent.keys().next().value!);
  if (byName.size >= sweepAtSize) forgetCollectedNames();
}

function forgetCollectedNames(): void {
  for (const [name, compiled] of byName) if (!recent.has(name) && !lastAvailable(compiled)) byName.delete(name);
  sweepAtSize = 2 * byName.size;
}

function lastAvailable(compiled: readonly Compilation[]): Plan | undefined {
  return compiled.findLast(({ plan }) => plan?.deref())?.plan?.deref();
}

export function isRegistered(plan: Plan): boolean {
  return compileIndexes.has(plan.nodes);
}

/** Returns undefined if the registry does not hold the child. */
export function compileOffsetOf(child: Plan, root: Plan): number | undefined {
  const compiled = listCompilations(child);
  const position = compiled.findLastIndex(({ index }) => index === compileIndexes.get(child.nodes));
  return position < 0 ? undefined : position - countBefore(root, compiled);
}

export interface FoundPlan {
  readonly plan: Plan;
  /** Whether only the order of compilation supports the choice. */
  readonly isAmbiguous: boolean;
}

/** Returns the graph for a call by name. If it was compiled after the root graph, it may be another parent's. */
export function findLatestPlan(name: string, root: Plan): FoundPlan | undefined {
  const compiled = byName.get(name) ?? [];
  const latest = recent.get(name) ?? lastAvailable(compiled);
  if (!latest || name === "graph") return undefined;
  return { plan: latest, isAmbiguous: compiled.length > Math.max(1, countBefore(root, compiled)) };
}

/** Returns the graph that a parent passed in another process, or its latest version if this process lacks that one. */
export function findPassedPlan(
  { name, version }: Pick<Plan, "name" | "version">,
  root: Plan,
  compileOffset: number | undefined,
): FoundPlan | undefined {
  const latest = findLatestPlan(name, root)?.plan;
  if (!latest) return undefined;
  const fallback = lastAvailable(listCompilations({ name, version })) ?? latest;
  const [children, roots] = [listCompilations(fallback), listCompilations(root)];
  let own: Compilation | undefined;
  // If each instance of the root graph has a child, the n-th gets the n-th. That still holds after a tenant has been added.
  if (children.length === roots.length) own = children[countBefore(root, roots)];
  else if (compileOffset !== undefined) own = children[countBefore(root, children) + compileOffset];
  return { plan: own?.plan?.deref() ?? fallback, isAmbiguous: children.length > 1 };
}

function countBefore(root: Plan, compiled: readonly Compilation[]): number {
  const rootIndex = compileIndexes.get(root.nodes) ?? compiledCount;
  return compiled.findLastIndex(({ index }) => index < rootIndex) + 1;
}

function listCompilations({ name, version }: Pick<Plan, "name" | "version">): Compilation[] {
  return byName.get(name)?.filter((each) => each.version === version) ?? [];
}
