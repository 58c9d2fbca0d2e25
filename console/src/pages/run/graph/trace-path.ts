import { type Run, RunStatus, type TimelineStep } from "../../../api/messages.ts";
import { END, edgeKey, type GraphOutline, type GraphPath, START } from "../../../components/graph-view.tsx";
import { outcomeTones } from "../waterfall-rows.ts";

const nextNodeTones: Partial<Record<RunStatus, string>> = {
  [RunStatus.RUNNING]: "info pulsing",
  [RunStatus.INTERRUPTED]: "warn",
  [RunStatus.FAILED]: "bad",
  [RunStatus.DEAD]: "bad",
};

/** Derives the path through the root graph or a subgraph call from the nodes that each superstep ran and scheduled. */
export function tracePath(
  run: Run,
  timeline: readonly TimelineStep[],
  graph: GraphOutline | undefined,
  ns = "",
): GraphPath {
  const steps = timeline.filter((step) => step.ns === ns);
  const declared = new Set(graph?.edges.map(({ source, target }) => edgeKey(source, target)));
  const nodes = new Map<string, { tone: string; visits: number }>();
  const edges = new Set<string>();
  const visit = (node: string, tone: string) => nodes.set(node, { tone, visits: (nodes.get(node)?.visits ?? 0) + 1 });
  for (const step of steps.filter(({ checkpointId, next }) => checkpointId && !next.includes(START))) {
    for (const node of step.nodes) visit(node, "good");
    const sources = step.nodes.length > 0 ? step.nodes : [START];
    for (const target of step.next.length > 0 ? step.next : [END]) {
      const candidates = sources.map((source) => edgeKey(source, target));
      const known = candidates.filter((key) => declared.has(key));
      // A fork or a state update also has no nodes, but does not come from the start.
      const mayBeFork = step.nodes.length === 0 && step.parentId !== "";
      for (const key of known.length > 0 || mayBeFork ? known : candidates) edges.add(key);
    }
  }
  // The subgraphs of LangGraph.js graphs, and those without checkpoints, leave only spans.
  for (const span of steps.length === 0 ? timeline.flatMap(({ spans }) => spans) : [])
    if (span.kind === "node" && span.ns === ns) visit(span.name, outcomeTones[span.outcome] ?? "good");
  const last = steps.at(-1);
  const finished = last?.checkpointId
    ? []
    : last?.spans.filter(({ kind, outcome }) => kind === "node" && outcome === "ok");
  for (const node of last?.next ?? [])
    visit(node, finished?.some(({ name }) => name === node) ? "good" : (nextNodeTones[run.status] ?? ""));
  return { nodes, edges };
}
