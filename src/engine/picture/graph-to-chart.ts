/** Converts a compiled graph into the shapes and lines that the Mermaid and SVG renderers draw. */
import { AgentmaticError, invalid } from "../../errors.ts";
import { END, type Plan, type PlanNode, START } from "../graph/execution-plan.ts";
import type { Mark, Marks } from "./node-status-marks.ts";

export type ShapeKind = "start" | "end" | "node" | "join" | "anywhere";

export interface Shape {
  /** A unique ID: the node names from the root graph down, joined by `:`. */
  readonly id: string;
  readonly name: string;
  readonly kind: ShapeKind;
  readonly mark?: Mark;
  /** Annotations shown below the name. */
  readonly notes: readonly string[];
  /** True if the node is a subgraph. */
  readonly isGraph: boolean;
  /** The subgraph's chart, if it is expanded. */
  readonly inner?: Chart;
}

/** `from` and `to` are indexes of shapes. */
export interface Line {
  readonly from: number;
  readonly to: number;
  /** True for a conditional edge, chosen by a routing function, `Send` or `Command`. */
  readonly isDashed: boolean;
  readonly label?: string;
}

export interface Chart {
  readonly name: string;
  /** The first shape is the start node. */
  readonly shapes: readonly Shape[];
  readonly lines: readonly Line[];
}

/** Size limits of a chart, including its expanded subgraphs. */
export const maxShapes = 20_000;
export const maxLines = 100_000;
/** The deepest level of subgraphs that is expanded. */
const maxDepth = 100;
/**
 * A conditional edge without declared targets is drawn to every node. Above this many nodes, it goes to one "any node"
 * placeholder.
 */
const maxImplicitTargets = 10;

export function buildChart(plan: Plan, depth: number, marks: Marks): Chart {
  return buildLevel(plan, {
    depth: Math.min(depth, maxDepth),
    path: "",
    marks,
    remaining: { shapes: maxShapes, lines: maxLines },
  });
}

interface BuildContext {
  readonly depth: number;
  /** The ID prefix of this graph's nodes: empty for the root, otherwise ending in `:`. */
  readonly path: string;
  readonly marks: Marks;
  readonly remaining: { shapes: number; lines: number };
}

function buildLevel(plan: Plan, context: BuildContext): Chart {
  if (plan.drawnAs) return buildLevel(plan.drawnAs, context);
  const shapes: Shape[] = [];
  const index = new Map<string, number>();
  const add = (key: string, shape: Shape): number => {
    if (--context.remaining.shapes < 0) throw tooLargeError(plan, `${maxShapes} nodes`);
    index.set(key, shapes.length);
    shapes.push(shape);
    return shapes.length - 1;
  };
  add(START, syntheticShape(context, START, "start"));
  for (const node of plan.nodes.values()) add(node.name, shapeOf(plan, node, context));
  const end = add(END, syntheticShape(context, END, "end"));
  const lines = new LineCollector(plan, context);
  const joins = plan.joins.map((join, at) => {
    const bar = add(`${at}:join`, syntheticShape(context, `join ${at}`, "join"));
    lines.add(bar, index.get(join.target) ?? end, false);
    return bar;
  });
  const unrestrictedSources: number[] = [];
  for (const from of [{ ...plan.entry, name: START }, ...plan.nodes.values()]) {
    const at = index.get(from.name)!;
    for (const to of from.edges) lines.add(at, index.get(to)!, false);
    for (const join of from.joins) lines.add(at, joins[join]!, false);
    for (const { targets } of from.branches) {
      if (!targets) unrestrictedSources.push(at);
      for (const [key, to] of Object.entries(targets ?? {}))
        lines.add(at, index.get(to)!, true, key === to ? undefined : key);
    }
    for (const to of from.ends) lines.add(at, index.get(to)!, true);
    const hasSuccessor = from.edges.length + from.joins.length + from.branches.length + from.ends.length > 0;
    if (!hasSuccessor && from.name !== START) lines.add(at, end, false);
  }
  if (unrestrictedSources.length > 0) {
    const nodes = [...plan.nodes.keys()].map((name) => index.get(name)!);
    if (nodes.length <= maxImplicitTargets) {
      for (const at of unrestrictedSources) for (const to of [...nodes, end]) if (at !== to) lines.add(at, to, true);
    } else {
      const hub = add(":anywhere", syntheticShape(context, "any node", "anywhere"));
      for (const to of [...nodes, end]) if (!lines.reached.has(to)) lines.add(hub, to, true);
      for (const at of unrestrictedSources) lines.add(at, hub, true);
    }
  }
  return dropUnreachedEnd(plan.name, shapes, lines.all(), end);
}

/** Collects lines, merging those of the same kind between the same shapes and joining their labels. */
class LineCollector {
  readonly reached: Set<number> = new Set();
  readonly #plan: Plan;
  readonly #remaining: BuildContext["remaining"];
  readonly #lines: Map<string, { line: Line; labels: string[] }> = new Map();

  constructor(plan: Plan, { remaining }: BuildContext) {
    this.#plan = plan;
    this.#remaining = remaining;
  }

  add(from: number, to: number, isDashed: boolean, label?: string): void {
    this.reached.add(to);
    const key = `${from} ${to} ${isDashed} ${label === undefined}`;
    const known = this.#lines.get(key);
    if (known) {
      if (label !== undefined && !known.labels.includes(label)) known.labels.push(label);
      return;
    }
    if (--this.#remaining.lines < 0) throw tooLargeError(this.#plan, `${maxLines} edges`);
    this.#lines.set(key, { line: { from, to, isDashed }, labels: label === undefined ? [] : [label] });
  }

  all(): Line[] {
    return [...this.#lines.values()].map(({ line, labels }) =>
      labels.length === 0 ? line : { ...line, label: labels.join(", ") },
    );
  }
}

function shapeOf(plan: Plan, node: PlanNode, context: BuildContext): Shape {
  const id = context.path + node.name;
  const mark = context.marks.of(id, context.depth <= 0);
  const before = plan.interruptBefore.has(node.name);
  const after = plan.interruptAfter.has(node.name);
  const stops = [...(before ? ["before"] : []), ...(after ? ["after"] : [])];
  const notes = [
    ...(mark ? [mark === "current" ? "next" : mark] : []),
    ...(node.defer ? ["deferred"] : []),
    ...(stops.length > 0 ? [`stops ${stops.join(" and ")}`] : []),
  ];
  const common = { id, name: node.name, kind: "node", notes, isGraph: node.subgraph !== undefined } as const;
  const shape = mark ? { ...common, mark } : common;
  if (!node.subgraph || context.depth <= 0) return shape;
  return { ...shape, inner: buildLevel(node.subgraph.plan, { ...context, depth: context.depth - 1, path: `${id}:` }) };
}

function syntheticShape({ path }: BuildContext, name: string, kind: ShapeKind): Shape {
  return { id: path + name, name, kind, notes: [], isGraph: false };
}

/** Removes the end node if no line leads to it. */
function dropUnreachedEnd(name: string, shapes: readonly Shape[], lines: readonly Line[], end: number): Chart {
  if (lines.some(({ to }) => to === end)) return { name, shapes, lines };
  const moved = (at: number): number => (at > end ? at - 1 : at);
  return {
    name,
    shapes: shapes.filter((_shape, at) => at !== end),
    lines: lines.map((line) => ({ ...line, from: moved(line.from), to: moved(line.to) })),
  };
}

function tooLargeError(plan: Plan, limit: string): AgentmaticError {
  return new AgentmaticError(
    "Unsupported",
    `Cannot draw graph "${plan.name}": it has more than ${limit}. Lower xray or draw its subgraphs separately.`,
  );
}

/** Converts the `xray` option to the number of subgraph levels to expand. Throws `InvalidArgument`. */
export function parseXrayDepth(xray: boolean | number | undefined): number {
  if (xray === undefined || xray === false) return 0;
  if (xray === true) return maxDepth;
  if (typeof xray === "number" && Number.isInteger(xray) && xray >= 0) return xray;
  throw invalid("xray", "must be true, false or a whole number of levels");
}
