/** Renders a graph as a self-contained SVG image for light and dark pages. */
import type { Plan } from "../graph/execution-plan.ts";
import { describeChart, describeLine } from "./accessible-description.ts";
import type { Chart, Shape } from "./graph-to-chart.ts";
import { columnsOf, escapeXml, shorten } from "./label-text.ts";
import { metrics, type Plot, type PlotBox, type PlotLine, plotChart } from "./layout/flowchart-pixel-layout.ts";
import type { Point } from "./layout/types.ts";
import { type PictureOptions, readOptions } from "./options.ts";
import { stylesheet } from "./stylesheet.ts";

const margin = 16;
const titleHeight = 30;
const maxTitleColumns = 80;

/** Renders deterministically. See `drawSvg` for limits and errors. */
export function toSvg(plan: Plan, options: PictureOptions = {}): string {
  const { chart, direction, title } = readOptions(plan, options);
  const plot = plotChart(chart, direction);
  const heading = title === undefined ? "" : shorten(title, maxTitleColumns);
  const width = Math.max(plot.width, columnsOf(heading) * metrics.nameColumn) + 2 * margin;
  const height = plot.height + 2 * margin + (heading ? titleHeight : 0);
  const origin = { x: (width - plot.width) / 2, y: height - margin - plot.height };
  const name = escapeXml(heading || shorten(plan.name, maxTitleColumns));
  const description = escapeXml(describeChart(chart, { edges: true }));
  const drawn: string[] = [];
  drawPlot(plot, chart, origin, drawn);
  // Element IDs are derived from the content, so that different pictures on one page do not collide.
  const id = `agm-${hash(drawn.join("") + name + description)}`;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" class="agm" role="img" aria-labelledby="${id}-t ${id}-d" viewBox="0 0 ${round(width)} ${round(height)}" width="${round(width)}" height="${round(height)}">`,
    `<title id="${id}-t">${name}</title>`,
    `<desc id="${id}-d">${description}</desc>`,
    `<style>${stylesheet}</style>`,
    `<defs><marker id="${id}-a" viewBox="0 0 9 8" refX="8.5" refY="4" markerWidth="9" markerHeight="8" markerUnits="userSpaceOnUse" orient="auto"><path class="agm-tip" d="M0.5 0.5 8.5 4 0.5 7.5 2 4z"/></marker></defs>`,
    `<rect class="agm-ground" width="${round(width)}" height="${round(height)}" rx="8"/>`,
    ...(heading ? [`<text class="agm-title" x="${round(width / 2)}" y="${margin + 12}">${name}</text>`] : []),
    ...drawn.map((part) => part.replaceAll("url(#arrow)", `url(#${id}-a)`)),
    "</svg>\n",
  ].join("\n");
}

function drawPlot(plot: Plot, chart: Chart, origin: Point, out: string[]): void {
  for (const line of plot.lines) out.push(drawLine(line, chart, origin));
  for (const { label } of plot.lines) {
    if (!label) continue;
    const { x, y } = translate(label, origin);
    const area = `x="${round(x)}" y="${round(y)}" width="${round(label.width)}" height="${label.height}"`;
    const middle = `x="${round(x + label.width / 2)}" y="${round(y + label.height / 2 + 3.8)}"`;
    out.push(`<rect class="agm-ground" ${area}/><text class="agm-label" ${middle}>${escapeXml(label.text)}</text>`);
  }
  for (const box of plot.boxes) {
    drawBox(box, origin, out);
    const { inner } = box;
    if (inner) drawPlot(inner.plot, box.shape.inner!, translate(inner, origin), out);
  }
}

function drawLine({ line, curve }: PlotLine, chart: Chart, origin: Point): string {
  const path = toPathData(curve.map((point) => translate(point, origin)));
  const arrow = chart.shapes[line.to]!.kind === "join" ? "" : ' marker-end="url(#arrow)"';
  const kind = `agm-line${line.isDashed ? " agm-maybe" : ""}`;
  return `<g><title>${escapeXml(describeLine(chart, line))}</title><path class="${kind}" d="${path}"${arrow}/></g>`;
}

/** Formats a spline, merging consecutive horizontal or vertical segments into one line command. */
function toPathData(curve: readonly Point[]): string {
  const commands = [`M${formatPoint(curve[0]!)}`];
  let previousAxis: "x" | "y" | undefined;
  for (let index = 1; index < curve.length; index += 3) {
    const [start, segment] = [curve[index - 1]!, curve.slice(index, index + 3)];
    const axis = (["x", "y"] as const).find((key) => segment.every((point) => round(point[key]) === round(start[key])));
    if (axis && axis === previousAxis) commands.pop();
    commands.push(axis ? `L${formatPoint(segment[2]!)}` : `C${segment.map(formatPoint).join(" ")}`);
    previousAxis = axis;
  }
  return commands.join("");
}

function drawBox(box: PlotBox, origin: Point, out: string[]): void {
  const { shape, width, height } = box;
  const { x, y } = translate(box, origin);
  const rect = (kind: string, inset: number, radius: number): string =>
    `<rect class="${kind}" x="${round(x + inset)}" y="${round(y + inset)}" width="${round(width - 2 * inset)}" height="${round(height - 2 * inset)}" rx="${round(radius)}"/>`;
  const tip = `<title>${escapeXml(tooltipOf(shape))}</title>`;
  if (shape.kind === "join") {
    out.push(`<g>${tip}${rect("agm-bar", 0, 2)}</g>`);
    return;
  }
  const radius = shape.kind === "node" ? 6 : height / 2;
  const parts = [tip, rect(classOf(shape), 0, radius)];
  // A collapsed subgraph has a double border.
  if (shape.isGraph && !shape.inner) parts.push(rect("agm-inset", 3.5, radius - 2.5));
  const middle = round(x + width / 2);
  const hasNotes = shape.notes.length > 0;
  const line = box.inner ? y + 20 : y + height / 2 + (hasNotes ? -3 : 4.5);
  parts.push(`<text class="agm-name" x="${middle}" y="${round(line)}">${escapeXml(box.name)}</text>`);
  if (hasNotes)
    parts.push(
      `<text class="agm-note" x="${middle}" y="${round(line + 14)}">${escapeXml(shape.notes.join(" · "))}</text>`,
    );
  out.push(`<g>${parts.join("")}</g>`);
}

function classOf({ kind, mark, inner }: Shape): string {
  const base = kind === "anywhere" ? "agm-box agm-maybe" : kind === "node" ? "agm-box" : "agm-box agm-terminal";
  return `${base}${inner ? " agm-graph" : ""}${mark ? ` agm-${mark}` : ""}`;
}

function tooltipOf({ kind, id, notes }: Shape): string {
  if (kind === "join") return "waits for all that lead here";
  return [shorten(id, 400), ...notes].join(" · ");
}

function translate({ x, y }: Point, origin: Point): Point {
  return { x: x + origin.x, y: y + origin.y };
}

function formatPoint({ x, y }: Point): string {
  return `${round(x)} ${round(y)}`;
}

function round(value: number): number {
  return Math.round(value * 10) / 10;
}

/** FNV-1a, a non-cryptographic hash that is sufficient for element IDs. */
function hash(text: string): string {
  let state = 0x811c9dc5;
  for (let at = 0; at < text.length; at++) state = Math.imul(state ^ text.charCodeAt(at), 0x01000193);
  return (state >>> 0).toString(36);
}
