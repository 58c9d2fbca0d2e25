import type { CompiledLangGraph } from "../compiled-graph-helpers.ts";
import { wrapperPlan } from "../persistence/legacy-wrapper-threads.ts";

/** Returns the version that release 0.1 gave the graph, so that its queued runs still find a worker. */
export function graphVersion(graph: CompiledLangGraph | undefined, name: string, version: string | undefined): string {
  const versionSalt = JSON.stringify([
    Object.keys(graph?.nodes ?? {}).sort(),
    Object.keys(graph?.channels ?? {}).sort(),
  ]);
  return wrapperPlan({ name, ...(version === undefined ? { versionSalt } : { version }) }).version;
}
