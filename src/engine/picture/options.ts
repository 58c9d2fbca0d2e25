/** Options shared by the Mermaid and SVG renderers. */
import { invalid } from "../../errors.ts";
import type { Plan } from "../graph/execution-plan.ts";
import { buildChart, type Chart, parseXrayDepth } from "./graph-to-chart.ts";
import type { Direction } from "./layout/flowchart-pixel-layout.ts";
import { collectMarks, type PictureState } from "./node-status-marks.ts";

/** Options for drawing a graph. */
export interface PictureOptions {
  /**
   * Highlights next, finished, failed and interrupted nodes. Pass the result of `getState()` or lists of node names.
   */
  state?: PictureState;
  /** Expands subgraphs: true for all, or a number of levels. Defaults to false. */
  xray?: boolean | number;
  /** From top to bottom (the default) or from left to right. */
  direction?: Direction;
  /** A heading above the picture. By default none is shown, and screen readers get the graph's name. */
  title?: string;
}

export interface ResolvedOptions {
  readonly chart: Chart;
  readonly direction: Direction;
  readonly title: string | undefined;
}

/** Validates the options and builds the chart. Throws `InvalidArgument`, or `Unsupported` if the graph is too large. */
export function readOptions(plan: Plan, options: PictureOptions): ResolvedOptions {
  const { state, xray, direction = "TB", title } = options;
  if (direction !== "TB" && direction !== "LR") throw invalid("direction", 'must be "TB" or "LR"');
  if (title !== undefined && typeof title !== "string") throw invalid("title", "must be a string");
  return {
    chart: buildChart(plan, parseXrayDepth(xray), collectMarks(plan, state)),
    direction,
    title: title === "" ? undefined : title,
  };
}
