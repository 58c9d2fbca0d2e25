/** Turns whatever a LangGraph.js project exports into a compiled graph. */
import type { LangGraphRunnableConfig } from "@langchain/langgraph";
import { invalid } from "../../../../src/errors.ts";
import type { CompiledLangGraph } from "./compiled-graph-helpers.ts";

export interface GraphSource {
  /** Undefined for a factory or a promise, whose graph is unknown until a run needs it. */
  readonly graph: CompiledLangGraph | undefined;
  resolve(config: LangGraphRunnableConfig): Promise<CompiledLangGraph>;
}

/** @throws `InvalidArgument` if the value is neither a graph, a builder, an agent, a promise nor a factory. */
export function toGraphSource(exported: unknown): GraphSource {
  if (typeof exported === "function") {
    return { graph: undefined, resolve: async (config) => toCompiledGraph(await exported(config)) };
  }
  if (exported instanceof Promise) {
    return { graph: undefined, resolve: async (config) => await toGraphSource(await exported).resolve(config) };
  }
  const graph = toCompiledGraph(exported);
  return { graph, resolve: async () => graph };
}

function toCompiledGraph(exported: unknown): CompiledLangGraph {
  const candidate = exported as { readonly graph?: unknown; readonly compile?: () => unknown } | null | undefined;
  const graph = typeof candidate?.compile === "function" ? candidate.compile() : (candidate?.graph ?? candidate);
  const { stream, nodes } = (graph ?? {}) as Partial<CompiledLangGraph>;
  if (typeof stream === "function" && nodes) return graph as CompiledLangGraph;
  throw invalid(
    "compiled",
    "must be a LangGraph.js graph, an agent from createAgent(), or a function that returns one",
  );
}
