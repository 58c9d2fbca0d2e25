/** Turns whatever a LangGraph.js project exports into a compiled graph. */
import type { LangGraphRunnableConfig } from "@langchain/langgraph";
import { invalid } from "../../../../src/errors.ts";
import type { CompiledLangGraph } from "../compiled-graph-helpers.ts";

/** Why a factory is called, in the terms of LangGraph's server. It can skip expensive setup unless the graph will run. */
export type AccessContext = "threads.create_run" | "threads.update" | "threads.read" | "assistants.read";

export interface GraphSource {
  /** Undefined for a factory or a promise, whose graph is unknown until a run needs it. */
  readonly graph: CompiledLangGraph | undefined;
  resolve(config: LangGraphRunnableConfig, accessContext: AccessContext): Promise<CompiledLangGraph>;
}

/** @throws `InvalidArgument` if the value is neither a graph, a builder, an agent, a promise nor a factory. */
export function toGraphSource(exported: unknown): GraphSource {
  if (typeof exported === "function") {
    const resolve: GraphSource["resolve"] = async (config, accessContext) => {
      const executionRuntime = accessContext === "threads.create_run" ? { context: config.context ?? {} } : null;
      return toCompiledGraph(await exported(config, { accessContext, executionRuntime }));
    };
    return { graph: undefined, resolve };
  }
  if (exported instanceof Promise) {
    return { graph: undefined, resolve: async (...args) => await toGraphSource(await exported).resolve(...args) };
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
