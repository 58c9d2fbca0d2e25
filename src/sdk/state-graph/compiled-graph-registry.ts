/**
 * Finds graphs by name for child runs that execute in this process, when no parent has passed the graph itself since the process
 * started. On a cluster, workers say which graphs they serve.
 *
 * A factory may compile several graphs of one name and version. Their compile offset is -1 for the last one before the root graph,
 * 0 for the first one after it, and so on. That is only evidence, since another process may compile them in another order.
 */
import type { Plan } from "../../engine/graph/execution-plan.ts";
import { emitWarning } from "../../util/optional-runtime-apis.ts";

interface Compilation {
  readonly index: number;
  readonly version: string;
  plan?: WeakRef<Plan>;
}

interface GraphsOfName {
  latest: Plan;
  hasWarned?: boolean;
  /** In the order of compilation. An earlier graph stays available for as long as its parent holds it. */
  readonly compiled: Compilation[];
}

const maxNames = 256;
const maxGraphsPerName = 4_096;
const byName: Map<string, GraphsOfName> = new Map();
/** How many graphs preceded each one. The key is `Plan.nodes`, which the copies of a graph share. */
const compileIndexes: WeakMap<object, number> = new WeakMap();
let compiledCount = 0;

export function registerPlan(plan: Plan): void {
  const graphs = byName.get(plan.name) ?? { latest: plan, compiled: [] };
  const { compiled } = graphs;
  if (!isRegistered(plan)) {
    compileIndexes.set(plan.nodes, compiledCount);
    compiled.push({ index: compiledCount++, version: plan.version });
    if (compiled.length > maxGraphsPerName) compiled.shift();
  }
  // An agent registers a copy of the graph that it has just compiled, and keeps only that copy.
  const last = compiled.at(-1);
  if (last && last.index === compileIndexes.get(plan.nodes)) {
    graphs.latest = plan;
    if (typeof WeakRef === "function") last.plan = new WeakRef(plan);
  }
  byName.delete(plan.name);
  byName.set(plan.name, graphs);
  if (byName.size > maxNames) byName.delete(byName.keys().next().value!);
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
  const graphs = name === "graph" ? undefined : byName.get(name);
  if (!graphs) return undefined;
  const { latest, compiled } = graphs;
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
  const fallback =
    listCompilations({ name, version })
      .findLast(({ plan }) => plan?.deref())
      ?.plan?.deref() ?? latest;
  const [children, roots] = [listCompilations(fallback), listCompilations(root)];
  let own: Compilation | undefined;
  // If each instance of the root graph has a child, the n-th gets the n-th. That still holds after a tenant has been added.
  if (children.length === roots.length) own = children[countBefore(root, roots)];
  else if (compileOffset !== undefined) own = children[countBefore(root, children) + compileOffset];
  return { plan: own?.plan?.deref() ?? fallback, isAmbiguous: children.length > 1 };
}

/** Call this when an arbitrary instance of a graph continues a run, because the one that started it is not in this process. */
export function warnIfCompiledRepeatedly({ name, version }: Plan): void {
  const graphs = byName.get(name);
  if (!graphs || graphs.hasWarned || listCompilations({ name, version }).length < 2) return;
  graphs.hasWarned = true;
  emitWarning(
    `graph "${name}" has been compiled several times, and one instance is waking a run that it did not start. Give each one a name of its own, or compile it once and pass what varies as its input or context.`,
  );
}

function countBefore(root: Plan, compiled: readonly Compilation[]): number {
  const rootIndex = compileIndexes.get(root.nodes) ?? compiledCount;
  return compiled.findLastIndex(({ index }) => index < rootIndex) + 1;
}

function listCompilations({ name, version }: Pick<Plan, "name" | "version">): Compilation[] {
  return byName.get(name)?.compiled.filter((each) => each.version === version) ?? [];
}
