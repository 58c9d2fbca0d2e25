/** Turns the exports that langgraph.json refers to into graphs that a worker can run. */

import { type ExportedGraph, graphOf } from "../../adapters/host/config/exported-graphs.ts";
import type { AgentmaticStoreOptions } from "../../adapters/langgraph/agentmatic-store.ts";
import type { Embeddings, LangChainIndex } from "../../src/storage/long-term-store/langchain-embeddings.ts";
import { describeLoadError } from "../loader/describe-load-error.ts";
import type { ModuleExports } from "../loader/import-module.ts";
import { configError, type ExportRef, type IndexConfig, type ProjectConfig } from "./project-config.ts";
import { registerSdkLogger } from "./sdk-logger.ts";

/** Returns the exports of a file or a package. An executable looks them up among its embedded modules. */
export type ModuleLoader = (module: string) => ModuleExports | Promise<ModuleExports>;

type LangGraphAdapter = typeof import("../../adapters/langgraph/mod.ts");

/** Loaded like the project's modules. A literal import would make every bundled worker depend on LangGraph.js. */
export const adapterModule = "agentmatic/langgraph";

/**
 * Loads the graphs of a parsed langgraph.json. Executables made by `agentmatic build` call this.
 *
 * @throws `InvalidArgument` if a module cannot be loaded or does not export a graph.
 */
export async function hostGraphs(
  config: Pick<ProjectConfig, "graphs" | "index" | "storeTtl">,
  load: ModuleLoader,
): Promise<ExportedGraph[]> {
  registerSdkLogger();
  const index = config.index && (await loadIndex(config.index, load));
  const graphs: ExportedGraph[] = [];
  for (const [name, ref] of Object.entries(config.graphs)) {
    const exported = await loadExport(ref, load);
    const graph = graphOf(exported) ?? (await hostGraph(name, exported, { index, ...config.storeTtl }, load));
    if (graph.plan.name !== name)
      throw configError(ref.key, `is an agentmatic graph named "${graph.plan.name}"; use the same name in both places`);
    graphs.push(graph);
  }
  return graphs;
}

export async function loadExport({ key, module, name }: ExportRef, load: ModuleLoader): Promise<unknown> {
  let exports: ModuleExports;
  try {
    exports = await load(module);
    const exported = await exports[name];
    if (exported) return exported;
  } catch (thrown) {
    throw configError(key, `cannot be loaded from ${module}: ${describeLoadError(thrown)}`);
  }
  throw configError(key, `refers to "${name}", but ${module} exports ${Object.keys(exports).join(", ") || "nothing"}`);
}

export async function loadIndex(
  { embed, model, fields, region }: IndexConfig,
  load: ModuleLoader,
): Promise<LangChainIndex> {
  const exported = await loadExport(embed, load);
  const source = model === undefined ? exported : new (exported as new (options: object) => unknown)({ model });
  return { fields, region, embeddings: toEmbeddings(embed.key, source) };
}

function toEmbeddings(key: string, source: unknown): Embeddings {
  if (typeof source === "function")
    return { embedDocuments: async (texts) => source(texts), embedQuery: async (text) => (await source([text]))[0] };
  if ("embedDocuments" in Object(source)) return source as Embeddings;
  throw configError(key, "must be a LangChain Embeddings object, or a function from texts to vectors");
}

async function hostGraph(
  name: string,
  exported: unknown,
  store: AgentmaticStoreOptions,
  load: ModuleLoader,
): Promise<ExportedGraph> {
  try {
    const { fromLangGraph } = (await load(adapterModule)) as unknown as LangGraphAdapter;
    return fromLangGraph(exported, { name, store: { ...store, replacesInMemory: true } });
  } catch (thrown) {
    throw configError(`graphs.${name}`, `cannot be hosted: ${describeLoadError(thrown)}`);
  }
}
