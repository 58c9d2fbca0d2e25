import { invalid } from "../../errors.ts";
import type { Plan } from "../graph/execution-plan.ts";
import { type MermaidOptions, toMermaid } from "./mermaid.ts";
import type { PictureOptions } from "./options.ts";
import { toSvg } from "./svg.ts";

/** A compiled graph, or the plan of one. */
export type Drawable = { readonly plan: Plan } | Plan;

/**
 * Renders a graph as a Mermaid flowchart. By default, Mermaid itself displays at most 500 edges and 50,000 characters.
 *
 * @throws `InvalidArgument` if an option is invalid; `Unsupported` above 20,000 nodes or 100,000 edges.
 *
 * @example const text = drawMermaid(graph, { direction: "LR", xray: true });
 */
export function drawMermaid(graph: Drawable, options: MermaidOptions = {}): string {
  return toMermaid(planOf(graph), options);
}

/**
 * Renders a graph as a self-contained SVG image, without scripts, fonts or external references.
 *
 * @throws `InvalidArgument` if an option is invalid; `Unsupported` above 20,000 nodes or 100,000 edges.
 *
 * @example const svg = drawSvg(graph, { state: await graph.getState(config) });
 */
export function drawSvg(graph: Drawable, options: PictureOptions = {}): string {
  return toSvg(planOf(graph), options);
}

function planOf(graph: Drawable): Plan {
  const plan: unknown = typeof graph === "object" && graph !== null && "plan" in graph ? graph.plan : graph;
  if (typeof plan === "object" && plan !== null && "nodes" in plan && plan.nodes instanceof Map) return plan as Plan;
  throw invalid("graph", "must be a compiled graph, or its plan");
}
