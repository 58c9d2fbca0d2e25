/** Selects the part of a graph's state that callers receive. */
import { selectOutputValues } from "../../storage/checkpoint/format/checkpoint-body.ts";
import { END, type Plan } from "../graph/execution-plan.ts";

/** Selects the graph's output channels. */
export function selectOutput(plan: Plan, values: Readonly<Record<string, unknown>>): Readonly<Record<string, unknown>> {
  return selectOutputValues(plan, values);
}

/** Returns what callers receive: the output channels, or an entrypoint's return value. */
export function visibleOutput(plan: Plan, values: Readonly<Record<string, unknown>>): unknown {
  return plan.functional ? values[END] : selectOutput(plan, values);
}
