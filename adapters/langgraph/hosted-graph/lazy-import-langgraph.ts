import { AgentmaticError } from "../../../src/errors.ts";

/** `@langchain/langgraph` is loaded on demand, because `AgentmaticSaver` works without it. */
export function importLangGraph(): Promise<typeof import("@langchain/langgraph")> {
  return import("@langchain/langgraph");
}

/** @throws `Unsupported` if the installed LangGraph.js has no `streamEvents` version 3. */
export async function importProtocolStreaming(): ReturnType<typeof importLangGraph> {
  const langgraph = await importLangGraph();
  if ("createGraphRunStream" in langgraph && "STREAM_EVENTS_V3_MODES" in langgraph) return langgraph;
  const text =
    "This LangGraph.js is too old for the v2 stream protocol. Use runs.stream(), or install the latest @langchain/langgraph@1.";
  throw new AgentmaticError("Unsupported", text);
}
