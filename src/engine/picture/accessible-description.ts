/** Text descriptions of a chart for screen readers and tooltips. */
import type { Chart, Shape } from "./graph-to-chart.ts";
import { shorten } from "./label-text.ts";

const maxNameColumns = 60;
const maxListed = 60;

/** Returns a summary such as `Graph "mail", 3 nodes. Next: draft. Edges: __start__ to parse; …`. */
export function describeChart(chart: Chart, options: { readonly edges: boolean }): string {
  const nodes = shapesOf(chart).filter(({ kind }) => kind === "node");
  const marked = (mark: Shape["mark"], what: string): string[] => {
    const names = nodes.filter((shape) => shape.mark === mark).map(({ id }) => shorten(id, maxNameColumns));
    return names.length > 0 ? [`${what}: ${names.slice(0, maxListed).join(", ")}.`] : [];
  };
  return [
    `Graph "${shorten(chart.name, maxNameColumns)}", ${nodes.length} ${nodes.length === 1 ? "node" : "nodes"}.`,
    ...marked("finished", "Finished"),
    ...marked("current", "Next"),
    ...marked("interrupted", "Interrupted"),
    ...marked("failed", "Failed"),
    ...(options.edges ? [`Edges: ${describeEdges(chart)}.`] : []),
  ].join(" ");
}

/** Describes one edge, such as `parse to draft (if yes)`. */
export function describeLine({ shapes }: Chart, line: Chart["lines"][number]): string {
  const name = (at: number): string => shorten(shapes[at]!.name, maxNameColumns);
  const when =
    line.label === undefined ? (line.isDashed ? " (maybe)" : "") : ` (if ${shorten(line.label, maxNameColumns)})`;
  return `${name(line.from)} to ${name(line.to)}${when}`;
}

export function shapesOf(chart: Chart): Shape[] {
  return chart.shapes.flatMap((shape) => (shape.inner ? [shape, ...shapesOf(shape.inner)] : [shape]));
}

function describeEdges(chart: Chart): string {
  const more = chart.lines.length - maxListed;
  const words = chart.lines.slice(0, maxListed).map((line) => describeLine(chart, line));
  return [...words, ...(more > 0 ? [`${more} more`] : [])].join("; ");
}
