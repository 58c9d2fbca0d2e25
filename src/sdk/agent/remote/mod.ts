/** Calls agents and graphs through the URL of `agentmatic serve`. It needs only `fetch`, and does not load the engine. */

export { Command, Overwrite, Send } from "../../../engine/graph/command.ts";
export { AgentmaticError } from "../../../errors.ts";
export { type RunAccess, type RunHandlerOptions, runHandler } from "../../run-handle/run-handler.ts";
export type { RunSnapshot, SubmittedRun } from "../../run-handle/submitted-run.ts";
export { connectGraph, type RemoteGraphOf } from "../../url-client/connect-graph.ts";
export {
  createRunStore,
  type RunStore,
  type RunStoreOptions,
  type RunStoreState,
} from "../../url-client/create-run-store.ts";
export type { ServerOptions } from "../../url-client/server-connection.ts";
export { connect, type RemoteAgentOf } from "./remote-agent.ts";
