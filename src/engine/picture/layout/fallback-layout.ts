import { gaps, type Layout, type LayoutEdge, type Size } from "./types.ts";

/** A node or label whose centre `packRows` fills in. */
interface Cell extends Size {
  x: number;
  y: number;
}

/**
 * A linear-time layout for graphs that are too large for dagre. Nodes go in rows by their distance from the start, with
 * rows of labels in between. Long back edges share a lane along the left side. Edge crossings are not minimized.
 */
export function fallbackLayout(nodes: readonly Size[], edges: readonly LayoutEdge[]): Layout {
  const nodeRows = breadthFirstDepths(nodes.length, edges).map((depth) => 2 * depth);
  // No row stays empty: each node below the first row has an incoming edge, whose label is in the row above it.
  const rows: Cell[][] = [];
  const addCell = (row: number, { width, height }: Size): Cell => {
    const cell = { width, height, x: 0, y: 0 };
    rows[row] ??= [];
    rows[row].push(cell);
    return cell;
  };
  const centres = nodes.map((size, index) => addCell(nodeRows[index]!, size));
  const spans = edges.map(({ from, to, label }) => {
    const [source, target] = [nodeRows[from]!, nodeRows[to]!];
    const step = target < source ? -1 : 1;
    const laneRows = Math.abs(target - source) > 2 ? [source + 2 * step, target - step] : [];
    return { label: addCell(source + step, label), laneRows };
  });
  const size = packRows(rows);
  return {
    ...size,
    centres,
    edges: spans.map(({ label, laneRows }) => ({
      label,
      waypoints: [label, ...laneRows.map((row) => ({ x: 0, y: rows[row]![0]!.y }))],
    })),
  };
}

/** Returns each node's distance from the first node. An unreachable node starts a new search at depth 0. */
function breadthFirstDepths(count: number, edges: readonly LayoutEdge[]): number[] {
  const successors = Array.from({ length: count }, (): number[] => []);
  for (const { from, to } of edges) successors[from]!.push(to);
  const depths = new Array<number>(count).fill(-1);
  for (let root = 0; root < count; root++) {
    if (depths[root] !== -1) continue;
    depths[root] = 0;
    const queue = [root];
    for (const node of queue) {
      for (const next of successors[node]!) {
        if (depths[next] !== -1) continue;
        depths[next] = depths[node]! + 1;
        queue.push(next);
      }
    }
  }
  return depths;
}

/** Centres the rows below each other and returns the size of the canvas. */
function packRows(rows: readonly (readonly Cell[])[]): Size {
  const rowWidths = rows.map((row) => row.reduce((sum, cell) => sum + cell.width + gaps.node, 0));
  const width = rowWidths.reduce((widest, rowWidth) => Math.max(widest, rowWidth), 0);
  let top = 0;
  for (const [index, row] of rows.entries()) {
    const height = row.reduce((tallest, cell) => Math.max(tallest, cell.height), 0);
    let left = (width - rowWidths[index]! + gaps.node) / 2;
    for (const cell of row) {
      cell.x = left + cell.width / 2;
      cell.y = top + height / 2;
      left += cell.width + gaps.node;
    }
    top += height + gaps.row;
  }
  return { width, height: top - gaps.row };
}
