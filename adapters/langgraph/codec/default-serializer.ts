import { MemorySaver, type SerializerProtocol } from "@langchain/langgraph-checkpoint";

/** LangGraph's `JsonPlusSerializer`, which `@langchain/langgraph-checkpoint` does not export before 1.2. */
export const serde: SerializerProtocol = new MemorySaver().serde;
