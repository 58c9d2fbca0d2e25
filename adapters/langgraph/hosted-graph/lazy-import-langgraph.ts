/** `@langchain/langgraph` is loaded on demand, because `AgentmaticSaver` works without it. */
export function importLangGraph(): Promise<typeof import("@langchain/langgraph")> {
  return import("@langchain/langgraph");
}
