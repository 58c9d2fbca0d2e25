import { type EdgeLabel, Graph, type GraphLabel, layout, type NodeLabel } from "@dagrejs/dagre";
import { gaps, type Layout, type LayoutEdge, type Point, type Size } from "./types.ts";

/** dagre takes superlinear time and recurses along paths, so large graphs are slow or overflow the stack. */
const maxNodes = 300;
const maxEdges = 600;
/** dagre adds a virtual node wherever an edge crosses a row, so long edges make even a small graph expensive. */
const maxExpandedNodes = 5_000;

/** Computes a layered layout with few edge crossings. Returns undefined if dagre cannot handle the graph. */
export function dagreLayout(nodes: readonly Size[], edges: readonly LayoutEdge[]): Layout | undefined {
  if (nodes.length > maxNodes || edges.length > maxEdges) return undefined;
  const graph = new Graph<GraphLabel, NodeLabel, EdgeLabel>({ multigraph: true });
  // dagre puts a row for labels between two rows of nodes, and splits `ranksep` around it.
  graph.setGraph({ nodesep: gaps.node, edgesep: gaps.edge, ranksep: 2 * gaps.row });
  // dagre writes its results into these objects.
  const placedNodes = nodes.map((size): NodeLabel => ({ ...size }));
  const placedEdges = edges.map(({ label }): EdgeLabel => ({ ...label, labelpos: "c" }));
  for (const [index, node] of placedNodes.entries()) graph.setNode(`${index}`, node);
  for (const [index, { from, to }] of edges.entries())
    graph.setEdge(`${from}`, `${to}`, placedEdges[index], `${index}`);
  try {
    layout(graph, {
      // This hook runs after the virtual nodes are added and before the expensive crossing reduction.
      customOrder(expanded: Graph, order: (graph: Graph) => void) {
        if (expanded.nodeCount() > maxExpandedNodes)
          throw new RangeError("The graph has too many long edges for dagre.");
        order(expanded);
      },
    });
  } catch {
    // The caller has a fallback, and a plainer picture is more useful than an error.
    return undefined;
  }
  return readLayout(graph.graph(), placedNodes, placedEdges);
}

function readLayout(canvas: GraphLabel, nodes: readonly NodeLabel[], edges: readonly EdgeLabel[]): Layout | undefined {
  // dagre's canvas covers only nodes and labels, so widen it to include the edges.
  const xs = edges.flatMap(({ points = [] }) => points.map(({ x }: Point) => x));
  const left = Math.min(0, ...xs);
  const width = Math.max(canvas.width!, ...xs) - left;
  if (!Number.isFinite(width)) return undefined;
  const shift = ({ x, y }: Partial<Point>): Point => ({ x: x! - left, y: y! });
  return {
    width,
    height: canvas.height!,
    centres: nodes.map(shift),
    edges: edges.map((edge) => {
      // The first and last points lie on the nodes' borders, where `routeEdges` chooses its own.
      const waypoints = edge.points!.slice(1, -1).map(shift);
      return { waypoints, label: edge.x === undefined ? waypoints[0]! : shift(edge) };
    }),
  };
}
