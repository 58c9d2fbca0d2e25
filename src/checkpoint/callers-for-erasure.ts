import { importGraph } from "../run/lifecycle/claim-only-runs.ts";
import type { RunSpec } from "../run/run-record.ts";
import { decodeValue } from "./codec/state-codec.ts";

/**
 * Returns the callers whose data a run added to its thread, for erasure and export. An import run reports the callers
 * of the original thread.
 */
export function callersOf({ graph, input, caller }: RunSpec): readonly string[] {
  if (graph.name !== importGraph.name) return caller === undefined ? [] : [caller];
  const callers = (decodeValue(input) as { readonly callers?: unknown } | null)?.callers;
  return Array.isArray(callers) ? callers : [];
}
