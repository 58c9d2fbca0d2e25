import type { Pregel } from "@langchain/langgraph";

// biome-ignore lint/suspicious/noExplicitAny: the adapter accepts graphs with any node, state and context types
export type CompiledLangGraph = Pregel<any, any, any, any, any, any>;
