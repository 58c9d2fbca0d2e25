/** By whom a thread is known, for those who erase a person's data and those who copy it. */
import { importGraph } from "../run/holder.ts";
import type { RunSpec } from "../run/record.ts";
import { decodeValue } from "./codec.ts";

/** Whose data a run brought into its thread: an import stands for the runs of the thread that it has copied. */
export function callersOf({ graph, input, caller }: RunSpec): readonly string[] {
  if (graph.name !== importGraph.name) return caller === undefined ? [] : [caller];
  const callers = (decodeValue(input) as { readonly callers?: unknown } | null)?.callers;
  return Array.isArray(callers) ? callers : [];
}
