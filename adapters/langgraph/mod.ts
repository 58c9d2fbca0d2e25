/** `agentmatic/langgraph`: runs LangGraph.js graphs on agentmatic's stores and workers. */

export { AgentmaticStore, type AgentmaticStoreOptions } from "./agentmatic-store.ts";
export { AgentmaticSaver, type AgentmaticSaverOptions } from "./checkpointer/agentmatic-saver.ts";
export {
  type FromLangGraphOptions,
  fromLangGraph,
  type LangGraphConfig,
  type LangGraphGraph,
} from "./hosted-graph/from-langgraph.ts";
export type { HostedStoreOptions } from "./hosted-graph/invocation/server-environment.ts";
export {
  type ImportCounts,
  type ImportedThread,
  type ImportOptions,
  type ImportOutcome,
  importThreads,
} from "./import/import-threads.ts";
export { openSource, type SourceOptions } from "./import/open-source-database.ts";
export type { Source } from "./import/source-database-interface.ts";
