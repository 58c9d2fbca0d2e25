/**
 * Placeholder runs exist only to claim a thread for an import or a LangGraph.js invoke. No worker serves their graphs,
 * and they are never handed off.
 */

import type { RunSpec } from "../run-record.ts";
import type { GraphRef } from "../worker-protocol-types.ts";

export const importGraph: GraphRef = { name: "agentmatic.import", version: "1" };
/** An invoke releases its claim after a few idle seconds, and claims again if the thread is unchanged. */
export const invokeGraph: GraphRef = { name: "agentmatic.langgraph", version: "1" };

export function isPlaceholderRun({ graph }: RunSpec): boolean {
  return isPlaceholderGraph(graph.name);
}

export function isPlaceholderGraph(name: string): boolean {
  return name === importGraph.name || name === invokeGraph.name;
}
