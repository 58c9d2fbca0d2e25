/** Finds the graphs that a module exports: compiled graphs, agents, or lists and objects of them under `graphs`. */

import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { isPlainObject } from "../../../src/run/request/field-validators.ts";
import { packageVersion } from "../../../src/util/package-version.ts";
import { readAppTaskDefaults } from "./app-task-defaults.ts";

export interface ExportedGraph {
  readonly plan: Plan;
}

/** A compiled graph, or an agent that has one. */
type GraphOrAgent = ExportedGraph | { readonly graph: ExportedGraph };

export type Graphs = readonly GraphOrAgent[] | Readonly<Record<string, unknown>>;

/** Returns the plans of all exported graphs. Throws `InvalidArgument` if there are none or two share a name. */
export function collectPlans(graphs: Graphs, field = "graphs"): Plan[] {
  const copies = [...candidates(graphs)].filter(readAppTaskDefaults);
  return collectGraphs(graphs, field).map(({ plan }) => {
    const appTaskDefaults = readAppTaskDefaults(copies.find((copy) => graphOf(copy)?.plan === plan));
    return appTaskDefaults ? { ...plan, appTaskDefaults } : plan;
  });
}

/** Like `collectPlans`, but returns the compiled graphs. */
export function collectGraphs(graphs: Graphs, field: string): ExportedGraph[] {
  const found = [...candidates(graphs)].flatMap((value) => graphOf(value) ?? []);
  const byPlan = new Map(found.map((graph) => [graph.plan, graph]));
  if (byPlan.size === 0) {
    const names = Array.isArray(graphs) ? `a list of ${graphs.length}` : Object.keys(graphs).join(", ") || "nothing";
    throw invalidGraphs(field, `has no workflow or compiled graph among its exports (found: ${names})`);
  }
  checkSharedLimits([...byPlan.keys()], field);
  const names = new Set<string>();
  for (const { name } of byPlan.keys()) {
    if (names.has(name)) throw invalidGraphs(field, `has two definitions named "${name}": give each a unique name`);
    names.add(name);
  }
  return [...byPlan.values()];
}

export function exportsGraphs(graphs: Graphs): boolean {
  return [...candidates(graphs)].some((value) => graphOf(value) !== undefined);
}

function* candidates(graphs: Graphs): Generator<unknown> {
  for (const value of Object.values(graphs)) {
    yield value;
    // `export const graphs = [a, b]` and `export default { graphs: { a, b } }` are equivalent to `export { a, b }`.
    if (typeof value !== "object" || value === null || graphOf(value)) continue;
    if (Array.isArray(value)) yield* value;
    else if ("graphs" in value && typeof value.graphs === "object" && value.graphs)
      yield* candidates(value.graphs as Graphs);
    else if (isPlainObject(value)) yield* Object.values(value);
  }
}

/**
 * Returns the value if it is a compiled graph, its graph if it is an agent, and otherwise undefined.
 *
 * @throws `FailedPrecondition` if another release of this package has compiled the graph.
 */
export function graphOf(value: unknown): ExportedGraph | undefined {
  if ((typeof value !== "object" && typeof value !== "function") || value === null) return undefined;
  if ("plan" in value && isPlan(value.plan)) {
    checkRelease(value.plan);
    return value as ExportedGraph;
  }
  return "graph" in value && value.graph !== value ? graphOf(value.graph) : undefined;
}

function isPlan(value: unknown): value is Plan {
  if (typeof value !== "object" || value === null) return false;
  const { name, version, nodes } = value as Partial<Plan>;
  return typeof name === "string" && typeof version === "string" && nodes instanceof Map;
}

/** A graph's nodes call the engine's internals, which are the same only in copies of one release. */
function checkRelease(plan: Plan): void {
  if (plan.packageVersion === packageVersion) return;
  throw new AgentmaticError(
    "FailedPrecondition",
    `Graph "${plan.name}" was built with agentmatic ${plan.packageVersion ?? "0.6 or earlier"}, but this process runs ${packageVersion}. Install the tarball of release ${packageVersion} in the graph's project and rebuild its module, or use that project's own agentmatic command.`,
  );
}

function invalidGraphs(field: string, problem: string): AgentmaticError {
  return new AgentmaticError("InvalidArgument", `${field} ${problem}`, { details: { field } });
}

/** Throws if two workflows declare a shared limit differently. Each run obeys its own declaration, so it could exceed the other. */
export function checkSharedLimits(plans: readonly Plan[], field: string): void {
  const describe = ({ concurrency }: Plan) => {
    const { limit, maxWaiting, spansWaits, keyOf } = concurrency!;
    return `{ limit: ${limit}${keyOf ? ", key" : ""}${maxWaiting ? `, maxWaiting: ${maxWaiting}` : ""}${spansWaits ? "" : ", releaseWhileWaiting: true"} }`;
  };
  for (const [name, [first, ...others]] of Map.groupBy(plans, ({ concurrency }) => concurrency?.name)) {
    const other = name !== undefined && others.find((plan) => describe(plan) !== describe(first!));
    if (!other) continue;
    const text = `"${first!.name}" declares the concurrency limit "${name}" as ${describe(first!)}, but "${other.name}" as ${describe(other)}; give both the same object`;
    throw invalidGraphs(field, text);
  }
}
