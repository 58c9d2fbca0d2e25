/** Validates a graph's structure at compile time. Errors name the graph and the offending node. */
import { AgentmaticError, invalid } from "../../../errors.ts";
import { END, type Join, type Plan, START } from "../execution-plan.ts";
import type { Channel } from "../state/channels.ts";
import type { Adjacency } from "./adjacency.ts";
import { type Draft, graphError } from "./graph-draft.ts";

type Channels = ReadonlyMap<string, Channel<unknown, unknown>>;

/** The engine's limit on subgraph nesting. */
const maxDepth = 32;

export function validateStructure(draft: Draft, channels: Channels, adjacency: Adjacency, graph: string): void {
  const names = new Set(draft.nodes.map(({ name }) => name));
  checkParts(draft, channels, graph);
  checkEdges(draft, names, graph);
  checkReachable(draft, adjacency, graph);
  checkWriters(draft, channels, adjacency, graph);
  for (const { name, subgraph } of draft.nodes) if (subgraph) checkNesting(name, subgraph.plan, graph);
}

function checkParts({ input, output, nodes }: Draft, channels: Channels, graph: string): void {
  for (const [field, part] of Object.entries({ input, output })) {
    for (const name of part?.names ?? []) {
      if (!channels.has(name)) throw invalid(`${field}.${name}`, `is not a channel of graph "${graph}"`);
    }
  }
  for (const { name, input: part, writes } of nodes) {
    for (const channel of part?.names ?? []) {
      if (!channels.has(channel))
        throw graphError(name, `its input has "${channel}", which is not a state channel`, graph);
    }
    for (const channel of writes) {
      if (!channels.has(channel))
        throw graphError(name, `it declares a write to "${channel}", which is not a state channel`, graph);
    }
  }
}

function checkEdges({ nodes, edges, branches }: Draft, names: ReadonlySet<string>, graph: string): void {
  const source = (name: string) => {
    if (name === END) throw graphError(END, "an edge cannot start at END", graph);
    if (name !== START && !names.has(name))
      throw graphError(name, "an edge starts at it, but the graph has no such node", graph);
  };
  const target = (name: string, from: string, what: string) => {
    const problem = name === START ? "an edge cannot lead to START" : "the graph has no such node";
    if (name === START || (name !== END && !names.has(name)))
      throw graphError(name, `${what} leads to it from "${from}", but ${problem}`, graph);
  };
  let entered = false;
  for (const { from, to } of edges) {
    if (from.length === 0) throw graphError(to, "the join that leads to it has no source nodes", graph);
    if (from.length > 1 && from.includes(START)) throw graphError(to, "a join cannot include START", graph);
    from.forEach(source);
    target(to, from.join(", "), from.length > 1 ? "a join" : "an edge");
    if (from[0] === START) entered = true;
  }
  for (const { from, targets } of branches) {
    source(from);
    for (const name of Object.values(targets ?? {})) target(name, from, "a conditional edge");
    if (from === START) entered = true;
  }
  for (const { name, ends } of nodes) for (const end of ends) target(end, name, "a Command");
  if (entered) return;
  const text = `graph "${graph}": the graph has no entry: add an edge from START`;
  throw new AgentmaticError("InvalidGraph", text, { details: { graph } });
}

/**
 * Checks that every node is reachable from START. A join reaches its target only if all of its sources are reachable.
 */
function checkReachable({ nodes, defaults }: Draft, adjacency: Adjacency, graph: string): void {
  const byName = new Map(nodes.map((node) => [node.name, node]));
  const reached = new Set<string>([START]);
  const queue: string[] = [START];
  const missing = adjacency.joins.map(({ sources }) => sources.length);
  const reach = (name: string) => {
    if (name === END || reached.has(name)) return;
    reached.add(name);
    queue.push(name);
  };
  for (let at = 0; at < queue.length; at++) {
    const name = queue[at]!;
    adjacency.edges.get(name)?.forEach(reach);
    const node = byName.get(name);
    node?.ends.forEach(reach);
    // An error handler may route to any node without declaring it, so every node counts as reachable.
    if (node && (node.onError ?? defaults.onError)) return;
    for (const { targets } of adjacency.branches.get(name) ?? []) {
      if (!targets) return;
      Object.values(targets).forEach(reach);
    }
    for (const index of adjacency.joinsFrom.get(name) ?? [])
      if (--missing[index]! === 0) reach(adjacency.joins[index]!.target);
  }
  const stuck = adjacency.joins.find(
    ({ sources, target }) =>
      !reached.has(target) &&
      sources.some((source) => reached.has(source)) &&
      !sources.every((source) => reached.has(source)),
  );
  if (stuck) throw unreachableJoinError(stuck, reached, graph);
  const unreachable = nodes.find(({ name }) => !reached.has(name));
  if (!unreachable) return;
  const hint = "if a Command leads to it, the node that returns the Command must name it in its ends";
  throw graphError(unreachable.name, `it cannot be reached from START; ${hint}`, graph);
}

function unreachableJoinError({ sources, target }: Join, reached: ReadonlySet<string>, graph: string): AgentmaticError {
  const missing = sources.filter((name) => !reached.has(name)).join(", ");
  const text = `its join of ${sources.join(", ")} can never fire: ${missing} cannot run before it`;
  return graphError(target, text, graph);
}

/** Rejects parallel successors of one node that declare writes to the same last-value channel. */
function checkWriters({ nodes }: Draft, channels: Channels, adjacency: Adjacency, graph: string): void {
  const writes = new Map(nodes.filter((node) => node.writes.length > 0).map((node) => [node.name, node.writes]));
  if (writes.size === 0) return;
  for (const edges of adjacency.edges.values()) {
    const writers = new Map<string, string>();
    for (const to of new Set(edges)) {
      for (const channel of new Set(writes.get(to))) {
        if (channels.get(channel)?.kind !== "last") continue;
        const other = writers.get(channel);
        if (other !== undefined) {
          const text = `it and "${other}" both write "${channel}" in one superstep: give the channel a reducer`;
          throw graphError(to, text, graph);
        }
        writers.set(channel, to);
      }
    }
  }
}

/** Rejects excessive nesting and cycles. Compiled graphs cannot contain themselves, but hand-built plans can. */
function checkNesting(node: string, plan: Plan, graph: string): void {
  const path: Plan[] = [];
  const checked = new Set<Plan>();
  const walk = (inner: Plan) => {
    if (path.includes(inner)) {
      const cycle = [...path.slice(path.indexOf(inner)), inner].map(({ name }) => name).join(" > ");
      throw graphError(node, `the graph that it runs contains itself: ${cycle}`, graph);
    }
    if (path.length >= maxDepth)
      throw graphError(node, `subgraphs are nested more than ${maxDepth} levels deep`, graph);
    if (checked.has(inner)) return;
    path.push(inner);
    for (const { subgraph } of inner.nodes.values()) if (subgraph) walk(subgraph.plan);
    path.pop();
    checked.add(inner);
  };
  walk(plan);
}
