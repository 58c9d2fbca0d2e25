/** Describes a LangGraph.js graph as a plan, from which workers, drawings and version checks read its structure. */

import {
  defaultMaxFanOut,
  defaultMaxSteps,
  END,
  entryNode,
  nodeIdentifiers,
  type Plan,
  type PlanNode,
  START,
} from "../../../../src/engine/graph/execution-plan.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { packageVersion } from "../../../../src/util/package-version.ts";
import { type CompiledLangGraph, stateChannels } from "../compiled-graph-helpers.ts";

interface Edge {
  readonly source: string;
  readonly target: string;
  readonly conditional?: boolean | undefined;
}

/** Without a graph, as for a factory, the plan has no nodes or channels. */
export function toExecutionPlan(graph: CompiledLangGraph | undefined, name: string, version: string): Plan {
  const nodes = Object.keys(graph?.nodes ?? {}).filter((node) => node !== START);
  const edges = readEdges(graph).filter(({ target }) => target === END || nodes.includes(target));
  const describeNode = (node: string): PlanNode => ({
    ...nodeIdentifiers(node),
    ...outgoing(edges, node),
    run: rejectNativeExecution,
    ends: [],
    defer: false,
  });
  const breakpoints = (names: unknown) => new Set<string>(Array.isArray(names) ? names : names === "*" ? nodes : []);
  return {
    name,
    version,
    packageVersion,
    hosted: true,
    hostedSubgraphs: () =>
      readSubgraphs(graph).map(([path, subgraph]) => ({
        path: `${path}|`,
        plan: toExecutionPlan(subgraph, path, version),
      })),
    channels: new Map((graph ? stateChannels(graph) : []).map((channel) => [channel, { kind: "any" }])),
    resting: [],
    nodes: new Map(nodes.map((node) => [node, describeNode(node)])),
    entry: entryNode(outgoing(edges, START)),
    joins: [],
    interruptBefore: breakpoints(graph?.interruptBefore),
    interruptAfter: breakpoints(graph?.interruptAfter),
    maxSteps: defaultMaxSteps,
    fanOutMax: defaultMaxFanOut,
  };
}

function readEdges(graph: CompiledLangGraph | undefined): readonly Edge[] {
  try {
    return graph?.getGraph().edges ?? [];
  } catch {
    // Only drawings need the edges, so a graph that LangGraph cannot draw must still run.
    return [];
  }
}

function readSubgraphs(graph: CompiledLangGraph | undefined): readonly [path: string, graph: CompiledLangGraph][] {
  try {
    return [...(graph?.getSubgraphs(undefined, true) ?? [])];
  } catch {
    // A remote subgraph cannot list its own subgraphs synchronously.
    return [];
  }
}

function outgoing(edges: readonly Edge[], node: string): Pick<PlanNode, "edges" | "branches" | "joins"> {
  const outgoing = edges.filter(({ source }) => source === node);
  const choices = outgoing.filter(({ conditional }) => conditional).map(({ target }) => [target, target]);
  return {
    edges: outgoing.filter(({ conditional }) => !conditional).map(({ target }) => target),
    branches: choices.length > 0 ? [{ path: rejectNativeExecution, targets: Object.fromEntries(choices) }] : [],
    joins: [],
  };
}

function rejectNativeExecution(): never {
  const text = "A fromLangGraph() graph cannot run as a subgraph. Call its invoke() with a thread ID of its own.";
  throw new AgentmaticError("Unsupported", text);
}
