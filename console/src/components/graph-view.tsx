import { Graph, layout } from "@dagrejs/dagre";
import {
  Background,
  Controls,
  type Edge,
  type EdgeProps,
  Handle,
  MarkerType,
  type Node,
  type NodeProps,
  Position,
  ReactFlow,
  useReactFlow,
  useViewportStore,
} from "@xyflow/react";
import { type ReactNode, useEffect, useMemo } from "react";
import type { GraphDescription } from "../api/messages.ts";

export const START = "__start__";
export const END = "__end__";

export type GraphOutline = Pick<GraphDescription, "edges"> & { readonly nodes?: readonly string[] };

/** How far a run has come through its graph. */
export interface GraphPath {
  readonly nodes: ReadonlyMap<string, { readonly tone: string; readonly visits: number }>;
  /** Keys made by `edgeKey`. */
  readonly edges: ReadonlySet<string>;
}

type Point = { x: number; y: number };
type StepNode = Node<{ tone?: string; visits?: number }>;
type RoutedEdge = Edge<{ points: Point[]; className: string }>;

const terminalLabels = new Map([
  [START, "start"],
  [END, "end"],
]);
const nodeTypes = { step: StepBox };
const edgeTypes = { routed: RoutedLine };
const fitViewOptions = { maxZoom: 1.1, padding: "12px" } as const;
/** The layout runs on the main thread. */
const maxNodes = 300;

export function edgeKey(source: string, target: string): string {
  return JSON.stringify([source, target]);
}

export function GraphView({ graph, path }: { graph: GraphOutline | undefined; path?: GraphPath }): ReactNode {
  // The path adds what the graph does not declare, such as the targets of `Send`.
  const keys = new Set([
    ...(graph?.edges ?? []).map(({ source, target }) => edgeKey(source, target)),
    ...(path?.edges ?? []),
  ]);
  const ids = new Set([...(graph?.nodes ?? []), ...(path?.nodes.keys() ?? [])]);
  const structure = `{"nodes":${JSON.stringify([...ids])},"edges":[${[...keys].join()}]}`;
  const placed = useMemo(() => placeGraph(JSON.parse(structure)), [structure]);
  if (!placed) return <p className="padded muted">Graphs with more than {maxNodes} nodes are not drawn.</p>;
  const nodes = placed.nodes().map((id): StepNode => {
    const { x, y, width, height } = placed.node(id);
    return {
      id,
      type: "step",
      position: { x: x - width / 2, y: y - height / 2 },
      width,
      height,
      measured: { width, height },
      data: path?.nodes.get(id) ?? {},
    };
  });
  const edges = placed.edges().map(({ v: source, w: target }): RoutedEdge => {
    const id = edgeKey(source, target);
    const isTaken = path?.edges.has(id);
    const isFixed = graph?.edges.some((edge) => edge.source === source && edge.target === target && !edge.conditional);
    const className = `graph-edge ${isTaken ? "taken" : ""} ${isFixed ? "" : "conditional"}`;
    const markerEnd = { type: MarkerType.ArrowClosed, color: isTaken ? "#22a06b" : "#9aa0ae" };
    return {
      id,
      source,
      target,
      type: "routed",
      markerEnd,
      data: { points: placed.edge(source, target).points, className },
    };
  });
  return (
    <div className="graph">
      <ReactFlow
        key={structure}
        nodes={nodes}
        edges={edges}
        nodeTypes={nodeTypes}
        edgeTypes={edgeTypes}
        fitView
        fitViewOptions={fitViewOptions}
        minZoom={0.1}
        nodesDraggable={false}
        nodesConnectable={false}
        nodesFocusable={false}
        edgesFocusable={false}
        elementsSelectable={false}
        preventScrolling={false}
      >
        <Background />
        <FitOnResize />
        <Controls showInteractive={false} />
      </ReactFlow>
    </div>
  );
}

function FitOnResize(): ReactNode {
  const { fitView } = useReactFlow();
  const area = useViewportStore(({ width, height }) => width * height);
  useEffect(() => {
    if (area > 0) void fitView(fitViewOptions);
  }, [area, fitView]);
  return null;
}

function placeGraph({ nodes, edges }: { nodes: readonly string[]; edges: readonly [string, string][] }) {
  const ids = new Set([...(edges.length > 0 ? [START] : []), ...nodes, ...edges.flat()]);
  if (ids.size > maxNodes) return undefined;
  const graph = new Graph().setGraph({ ranksep: 30, nodesep: 20 });
  for (const id of ids)
    graph.setNode(
      id,
      terminalLabels.has(id) ? { width: 60, height: 24 } : { width: Math.max(104, id.length * 7 + 44), height: 32 },
    );
  for (const [source, target] of edges) graph.setEdge(source, target, {});
  layout(graph);
  return graph;
}

function StepBox({ id, data: { tone = "", visits = 0 } }: NodeProps<StepNode>): ReactNode {
  return (
    <div className={`graph-node ${terminalLabels.has(id) ? "terminal" : tone}`}>
      <Handle type="target" position={Position.Top} />
      {terminalLabels.get(id) ?? id}
      {visits > 1 && <small>×{visits}</small>}
      <Handle type="source" position={Position.Bottom} />
    </div>
  );
}

/** Follows the layout's route, which leads loops around the nodes in between. */
function RoutedLine({ data, markerEnd }: EdgeProps<RoutedEdge>): ReactNode {
  const { points, className } = data!;
  const segments = points.map(({ x, y }, index) => {
    const next = points[index + 1];
    if (index === 0) return `M${x},${y}`;
    return next ? `Q${x},${y} ${(x + next.x) / 2},${(y + next.y) / 2}` : `L${x},${y}`;
  });
  return <path className={className} d={segments.join(" ")} markerEnd={markerEnd} />;
}
