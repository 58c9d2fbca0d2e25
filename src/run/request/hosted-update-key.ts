/** The key under which `LangGraphGraph.updateState` sends a serialized `HostedUpdate` as the update's values. */
export const hostedUpdateKey = "__langgraph_update__";
