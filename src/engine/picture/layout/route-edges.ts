import type { Layout, LayoutEdge, Point, Size } from "./types.ts";

/** A port is the point where an edge touches a node. */
const portGap = 20;
const portMargin = 10;

/**
 * Returns a Bézier spline for each edge: a start point, then three points per segment. Edges cross each row vertically
 * and bend only between rows, so they never run through a node.
 */
export function routeEdges(nodes: readonly Size[], edges: readonly LayoutEdge[], layout: Layout): Point[][] {
  const rowHeights = new Map<number, number>();
  const growRow = ({ y }: Point, { height }: Size) => rowHeights.set(y, Math.max(height, rowHeights.get(y) ?? 0));
  for (const [index, size] of nodes.entries()) growRow(layout.centres[index]!, size);
  for (const [index, { label }] of edges.entries()) growRow(layout.edges[index]!.label, label);
  const rowHeight = ({ y }: Point) => rowHeights.get(y) ?? 0;

  const ends = edges.map(({ from, to }, index): [Port, Port] => {
    const { waypoints } = layout.edges[index]!;
    return [
      { ...layout.centres[from]!, node: from, toward: waypoints[0]! },
      { ...layout.centres[to]!, node: to, toward: waypoints.at(-1)! },
    ];
  });
  spreadPorts(ends.flat(), nodes);
  const onBorder = (port: Port) => sideFacing(port, nodes[port.node]!.height, port.toward);

  return ends.map(([source, target], index) => {
    const { waypoints } = layout.edges[index]!;
    // Between adjacent rows without labels there is nothing to avoid, and a single curve looks smoother.
    const isDirect = waypoints.length === 1 && rowHeight(waypoints[0]!) === 0 && source.y !== target.y;
    const stops = [source, ...(isDirect ? [] : waypoints), target];
    const bends = stops.slice(1).flatMap((stop, previousIndex) => {
      const previous = stops[previousIndex]!;
      return [sideFacing(previous, rowHeight(previous), stop), sideFacing(stop, rowHeight(stop), previous)];
    });
    return toSpline([onBorder(source), ...bends, onBorder(target)]);
  });
}

interface Port extends Point {
  x: number;
  readonly node: number;
  readonly toward: Point;
}

/** Spreads the ports on each side of a node in the order of their next waypoints, so that edges do not cross there. */
function spreadPorts(ports: readonly Port[], nodes: readonly Size[]): void {
  const sides = nodes.map((): [Port[], Port[]] => [[], []]);
  for (const port of ports) sides[port.node]![port.toward.y < port.y ? 0 : 1].push(port);
  for (const side of sides.flat()) {
    if (side.length < 2) continue;
    const gap = Math.min(portGap, (nodes[side[0]!.node]!.width - 2 * portMargin) / (side.length - 1));
    side.sort((a, b) => a.toward.x - b.toward.x);
    for (const [index, port] of side.entries()) port.x += (index - (side.length - 1) / 2) * gap;
  }
}

/** Moves a centre point to the top or bottom of its box or row, whichever faces `other`. */
function sideFacing({ x, y }: Point, height: number, other: Point): Point {
  return { x, y: y + (Math.sign(other.y - y) * height) / 2 };
}

/** Joins the points with curves that start and end vertically. */
function toSpline(points: readonly Point[]): Point[] {
  const spline = [points[0]!];
  for (const to of points) {
    const from = spline.at(-1)!;
    if (from.y === to.y) continue;
    const y = (from.y + to.y) / 2;
    spline.push({ x: from.x, y }, { x: to.x, y }, to);
  }
  return spline;
}
