/** Delivers the `UntrackedValue`s that LangGraph returns to its caller but never stores. */
import { isObject } from "../../../../src/run/request/field-validators.ts";
import { type CompiledLangGraph, copyGraph, outputChannels } from "../compiled-graph-helpers.ts";
import { toPlainData } from "../values/wire-values.ts";

/**
 * Makes an agent's `structuredResponse` durable: it is the run's answer, and must survive a worker crash. Each run must
 * clear the returned `resetChannels`, so that it does not return the previous run's answer.
 */
export async function trackStructuredResponse(
  graph: CompiledLangGraph,
): Promise<{ graph: CompiledLangGraph; resetChannels: readonly string[] }> {
  if (!isUntracked(graph, "structuredResponse")) return { graph, resetChannels: [] };
  const { LastValue } = await import("@langchain/langgraph/channels");
  const channels = { ...graph.channels, structuredResponse: new LastValue() };
  return { graph: copyGraph(graph, { channels }), resetChannels: ["structuredResponse"] };
}

/** Picks the untracked output from the last streamed state. It reaches only the callers that are waiting for the run. */
export async function readUntrackedOutput(graph: CompiledLangGraph, values: unknown): Promise<Record<string, unknown>> {
  if (!isObject(values)) return {};
  const names = outputChannels(graph).filter((name) => isUntracked(graph, name) && isData(values[name]));
  return Object.fromEntries(
    await Promise.all(names.map(async (name) => [name, await toPlainData(values[name]).catch(() => undefined)])),
  );
}

function isUntracked({ channels }: CompiledLangGraph, name: string): boolean {
  return channels[name]?.lc_graph_name === "UntrackedValue";
}

/** Excludes class instances, such as a database client with its credentials. */
function isData(value: unknown): boolean {
  if (value === undefined || typeof value === "function") return false;
  return !isObject(value) || Object.getPrototypeOf(value) === Object.prototype;
}
