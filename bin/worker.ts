/** The `agentmatic-worker` command as a function, for programs that embed their graphs. */
export { hostGraphs } from "./langgraph-json/host-graphs.ts";
export { runWorker } from "./worker-cli/run-worker.ts";
