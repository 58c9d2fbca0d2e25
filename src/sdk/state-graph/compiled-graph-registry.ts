/**
 * Finds graphs by name for child runs that execute in this process, when no parent has passed the graph itself since the process
 * started. On a cluster, workers say which graphs they serve.
 *
 * A factory may compile several graphs of one name. Their compile offset tells them apart: -1 is the last one that was compiled
 * before the root graph, 0 the first one after it, and so on. It does not depend on how often the factory was called before.
 */
import type { Plan } from "../../engine/graph/execution-plan.ts";
import { emitWarning } from "../../util/optional-runtime-apis.ts";

interface GraphsOfName {
  latest: Plan;
  hasWarned?: boolean;
  /** In the order of compilation. An earlier graph stays available for as long as its parent holds it. */
  readonly compiled: { readonly index: number; readonly version: string; plan?: WeakRef<Plan> }[];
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
  const graphs = byName.get(child.name);
  const childIndex = compileIndexes.get(child.nodes);
  const position = graphs?.compiled.findLastIndex(({ index }) => index === childIndex) ?? -1;
  return graphs && position >= 0 ? position - countBefore(root, graphs) : undefined;
}

/**
 * Returns the graph at a compile offset, or else the latest one of that name. `isAmbiguous` says that the latest one may have
 * been compiled for another parent.
 */
export function findPlan(
  name: string,
  root: Plan,
  compileOffset: number | undefined,
): { readonly plan: Plan; readonly isAmbiguous: boolean } | undefined {
  const graphs = name === "graph" ? undefined : byName.get(name);
  if (!graphs) return undefined;
  const { latest, compiled } = graphs;
  const before = countBefore(root, graphs);
  if (compileOffset === undefined) return { plan: latest, isAmbiguous: compiled.length > Math.max(1, before) };
  const position = before + compileOffset;
  const own = position === compiled.length - 1 ? latest : compiled[position]?.plan?.deref();
  return { plan: own ?? latest, isAmbiguous: !own && compiled.length > 1 };
}

/** Call this when an arbitrary instance of a graph continues a run, because the one that started it is not in this process. */
export function warnIfCompiledRepeatedly({ name, version }: Plan): void {
  const graphs = byName.get(name);
  if (!graphs || graphs.hasWarned || graphs.compiled.filter((each) => each.version === version).length < 2) return;
  graphs.hasWarned = true;
  emitWarning(
    `graph "${name}" has been compiled several times, and one instance is waking a run that it did not start. Give each one a name of its own, or compile it once and pass what varies as its input or context.`,
  );
}

function countBefore(root: Plan, { compiled }: GraphsOfName): number {
  const rootIndex = compileIndexes.get(root.nodes) ?? compiledCount;
  return compiled.findLastIndex(({ index }) => index < rootIndex) + 1;
}
