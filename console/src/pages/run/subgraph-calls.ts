/** A sub-agent runs as a subgraph. Each call has a namespace, with one `node:position` segment for each level. */
import type { TimelineStep } from "../../api/messages.ts";

export interface SubgraphCall {
  readonly ns: string;
  readonly parentNs: string;
  /** The calling nodes, outermost first. */
  readonly path: readonly string[];
  /** The name of the agent or graph, or else of the node that called it. */
  readonly name: string;
}

const defaultGraphNames = ["graph", "LangGraph"];

/** Returns the calls by namespace, each after the one that contains it. */
export function findSubgraphCalls(steps: readonly TimelineStep[]): Map<string, SubgraphCall> {
  const calls = new Map<string, SubgraphCall>();
  const add = (ns = "", graph = ""): void => {
    const isNamed = graph !== "" && !defaultGraphNames.includes(graph);
    if (ns === "" || (calls.has(ns) && !isNamed)) return;
    // LangGraph.js numbers a node's second call with an extra segment.
    const segments = ns.split(/\|(?!\d+(?:\||$))/);
    const parentNs = segments.slice(0, -1).join("|");
    const path = segments.map((segment) => segment.split(":")[0]!);
    add(parentNs);
    calls.set(ns, { ns, parentNs, path, name: isNamed ? graph : path.at(-1)! });
  };
  for (const step of steps) {
    add(step.ns);
    for (const { ns, graph } of step.spans) add(ns, graph);
  }
  return calls;
}
