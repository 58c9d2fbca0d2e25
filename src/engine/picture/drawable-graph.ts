/** The result of `getGraphAsync()`: nodes and edges as data, with methods to draw them. */
import type { Plan } from "../graph/execution-plan.ts";
import type { Chart } from "./graph-to-chart.ts";
import { type MermaidOptions, toMermaid } from "./mermaid.ts";
import { type PictureOptions, readOptions } from "./options.ts";
import { toSvg } from "./svg.ts";

/** A node in a graph drawing. */
export interface DrawableNode {
  /** The node names from the root graph down, joined by `:`. */
  readonly id: string;
  readonly name: string;
  /**
   * A "join" waits for all its incoming edges. "anywhere" is the placeholder target of a conditional edge that can lead
   * to any node.
   */
  readonly kind: "start" | "end" | "node" | "join" | "anywhere";
}

/** `source` and `target` are ids of nodes. */
export interface DrawableEdge {
  readonly source: string;
  readonly target: string;
  /** The routing function's return value for this edge, if it differs from the target's name. */
  readonly data?: string;
  /** True if a routing function, `Send` or `Command` decides whether the edge is taken. */
  readonly conditional: boolean;
}

/** The structure of a graph, for inspection and drawing. With `xray`, it includes the nodes and edges of subgraphs. */
export class DrawableGraph {
  readonly nodes: Readonly<Record<string, DrawableNode>>;
  readonly edges: readonly DrawableEdge[];
  readonly #plan: Plan;
  readonly #xray: boolean | number;

  constructor(plan: Plan, options: { readonly xray?: boolean | number } = {}) {
    const { xray = false } = options;
    const nodes: [string, DrawableNode][] = [];
    const edges: DrawableEdge[] = [];
    collect(readOptions(plan, { xray }).chart, nodes, edges);
    this.nodes = Object.fromEntries(nodes);
    this.edges = edges;
    this.#plan = plan;
    this.#xray = xray;
  }

  drawMermaid(options: MermaidOptions = {}): string {
    return toMermaid(this.#plan, { xray: this.#xray, ...options });
  }

  drawSvg(options: PictureOptions = {}): string {
    return toSvg(this.#plan, { xray: this.#xray, ...options });
  }

  toJSON(): { readonly nodes: readonly DrawableNode[]; readonly edges: readonly DrawableEdge[] } {
    return { nodes: Object.values(this.nodes), edges: this.edges };
  }
}

function collect(chart: Chart, nodes: [string, DrawableNode][], edges: DrawableEdge[]): void {
  for (const { id, name, kind, inner } of chart.shapes) {
    nodes.push([id, { id, name, kind }]);
    if (inner) collect(inner, nodes, edges);
  }
  for (const { from, to, isDashed, label } of chart.lines) {
    const data = label === undefined ? {} : { data: label };
    edges.push({ source: chart.shapes[from]!.id, target: chart.shapes[to]!.id, ...data, conditional: isDashed });
  }
}
