import type { Pregel } from "@langchain/langgraph";

// biome-ignore lint/suspicious/noExplicitAny: a graph's nodes, state and context are its own affair
export type Compiled = Pregel<any, any, any, any, any, any>;
