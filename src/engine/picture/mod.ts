/** `agentmatic/picture`: renders graphs as Mermaid or SVG. */
export { type Drawable, drawMermaid, drawSvg } from "./draw.ts";
export { type DrawableEdge, DrawableGraph, type DrawableNode } from "./drawable-graph.ts";
export type { Direction } from "./layout/flowchart-pixel-layout.ts";
export type { MermaidOptions } from "./mermaid.ts";
export type { PictureState, PictureTask } from "./node-status-marks.ts";
export type { PictureOptions } from "./options.ts";
