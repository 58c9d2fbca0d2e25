/** Measures a chart and positions it in pixels from the top left. Subgraphs are plotted first and placed as single boxes. */
import type { Chart, Line, Shape } from "../graph-to-chart.ts";
import { columnsOf, shorten } from "../label-text.ts";
import { dagreLayout } from "./dagre-layout.ts";
import { fallbackLayout } from "./fallback-layout.ts";
import { routeEdges } from "./route-edges.ts";
import type { Point, Size } from "./types.ts";

/** Top to bottom, or left to right. */
export type Direction = "TB" | "LR";

/** A rectangle with `x` and `y` at its top left corner. */
export interface Area extends Point, Size {}

export interface PlotBox extends Area {
  readonly shape: Shape;
  readonly name: string;
  /** The expanded subgraph, with its origin in the same coordinates as this box. */
  readonly inner?: Point & { readonly plot: Plot };
}

export interface PlotLine {
  readonly line: Line;
  /** A start point, then three points per cubic Bézier segment, from the source's border to the target's. */
  readonly curve: readonly Point[];
  readonly label?: Area & { readonly text: string };
}

export interface Plot extends Size {
  readonly boxes: readonly PlotBox[];
  readonly lines: readonly PlotLine[];
}

/** Sizes in pixels. A column is the width of one monospace character at the font size that the stylesheet sets. */
export const metrics = {
  nameColumn: 7.9,
  noteColumn: 6.4,
  labelColumn: 6.7,
  maxNameColumns: 36,
  maxLabelColumns: 28,
  boxHeight: 34,
  noteHeight: 14,
  labelHeight: 16,
  loopWidth: 26,
  headerHeight: 30,
  padding: 16,
} as const;

export function plotChart(chart: Chart, direction: Direction): Plot {
  // Layout always runs top to bottom. For "LR", sizes are transposed on the way in and results on the way out.
  const orientSize = ({ width, height }: Size): Size =>
    direction === "TB" ? { width, height } : { width: height, height: width };
  const orient = ({ x, y }: Point): Point => (direction === "TB" ? { x, y } : { x: y, y: x });

  const subplots = chart.shapes.map(({ inner }) => inner && plotChart(inner, direction));
  const lines = chart.lines.filter(({ from, to }) => from !== to);
  const loops = mergeSelfLoops(chart);
  const nodes = chart.shapes.map((shape, index) => {
    if (shape.kind === "join") return joinBar;
    const { width, height } = orientSize(measureShape(shape, subplots[index]));
    // The label of a self-loop must fit in its node's row.
    return { width, height: Math.max(height, orientSize(measureLabel(loops.get(index))).height) };
  });
  // Space for a self-loop is reserved on both sides, so that the node stays aligned with its neighbours.
  const footprints = nodes.map(({ width, height }, index) => {
    const loop = loops.get(index);
    return { width: width + (loop ? 2 * (metrics.loopWidth + orientSize(measureLabel(loop)).width) : 0), height };
  });
  const edges = lines.map((line) => ({ from: line.from, to: line.to, label: orientSize(measureLabel(line)) }));
  const layout = dagreLayout(footprints, edges) ?? fallbackLayout(footprints, edges);

  const plottedLines = routeEdges(nodes, edges, layout).map((curve, index) =>
    plotLine(lines[index]!, curve.map(orient), orient(layout.edges[index]!.label)),
  );
  for (const [index, loop] of loops) {
    const [centre, size] = [layout.centres[index]!, nodes[index]!];
    const x = centre.x + size.width / 2 + metrics.loopWidth + orientSize(measureLabel(loop)).width / 2;
    plottedLines.push(plotLine(loop, selfLoopCurve(centre, size).map(orient), orient({ x, y: centre.y })));
  }
  const boxes = chart.shapes.map((shape, index) =>
    plotBox(shape, areaAround(orient(layout.centres[index]!), orientSize(nodes[index]!)), subplots[index]),
  );
  return { ...orientSize(layout), boxes, lines: plottedLines };
}

const joinBar: Size = { width: 40, height: 6 };

/** Merges all lines from a shape to itself into one, keyed by the shape's index. */
function mergeSelfLoops({ lines }: Chart): Map<number, Line> {
  const loops = new Map<number, Line>();
  for (const line of lines) {
    if (line.from !== line.to) continue;
    const existing = loops.get(line.from);
    const label = [existing?.label, line.label].filter((text) => text !== undefined).join(", ");
    const isDashed = line.isDashed && (existing?.isDashed ?? true);
    loops.set(line.from, { from: line.from, to: line.to, isDashed, ...(label === "" ? {} : { label }) });
  }
  return loops;
}

function measureShape({ name, notes, isGraph }: Shape, subplot: Plot | undefined): Size {
  const { nameColumn, noteColumn, maxNameColumns, boxHeight, noteHeight, headerHeight, padding } = metrics;
  const nameWidth = columnsOf(shorten(name, maxNameColumns)) * nameColumn + (isGraph ? 36 : 28);
  const notesWidth = columnsOf(notes.join(" · ")) * noteColumn + 24;
  const width = Math.max(56, nameWidth, notesWidth);
  const notesHeight = notes.length > 0 ? noteHeight : 0;
  if (!subplot) return { width, height: boxHeight + notesHeight };
  return {
    width: Math.max(width, subplot.width + 2 * padding),
    height: subplot.height + headerHeight + notesHeight + padding,
  };
}

function measureLabel(line: Line | undefined): Size {
  if (line?.label === undefined) return { width: 0, height: 0 };
  const columns = columnsOf(shorten(line.label, metrics.maxLabelColumns));
  return { width: columns * metrics.labelColumn + 10, height: metrics.labelHeight };
}

function areaAround({ x, y }: Point, { width, height }: Size): Area {
  return { x: x - width / 2, y: y - height / 2, width, height };
}

function plotBox(shape: Shape, area: Area, plot: Plot | undefined): PlotBox {
  const box = { ...area, shape, name: shorten(shape.name, metrics.maxNameColumns) };
  if (!plot) return box;
  const { x, y, width, height } = area;
  return { ...box, inner: { x: x + (width - plot.width) / 2, y: y + height - metrics.padding - plot.height, plot } };
}

function plotLine(line: Line, curve: readonly Point[], labelCentre: Point): PlotLine {
  if (line.label === undefined) return { line, curve };
  const text = shorten(line.label, metrics.maxLabelColumns);
  return { line, curve, label: { ...areaAround(labelCentre, measureLabel(line)), text } };
}

function selfLoopCurve({ x, y }: Point, { width, height }: Size): Point[] {
  const border = x + width / 2;
  const apex = border + metrics.loopWidth - 4;
  const middle = (border + apex) / 2;
  const offset = Math.min(10, height / 4);
  return [
    { x: border, y: y - offset },
    { x: middle, y: y - offset - 6 },
    { x: apex, y: y - offset - 4 },
    { x: apex, y },
    { x: apex, y: y + offset + 4 },
    { x: middle, y: y + offset + 2 },
    { x: border, y: y + offset },
  ];
}
