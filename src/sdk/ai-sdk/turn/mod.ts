/** Makes an existing AI SDK route durable. Unlike `agentmatic/ai-sdk`, this module needs the package `ai`. */

export type {
  DurableTurn,
  TurnClient,
  TurnOwner,
  TurnPosition,
  TurnRunOptions,
} from "./caller/turn-client-interface.ts";
export { type ConnectTurnOptions, connectTurn } from "./connect-turn.ts";
export { type DurableTurnOptions, durableTurn } from "./durable-turn.ts";
export { type CallId, generateText, streamText } from "./sdk/model-calls.ts";
export { ToolLoopAgent } from "./sdk/tool-loop-agent.ts";
export {
  createAgentUIStream,
  createAgentUIStreamResponse,
  createUIMessageStream,
  toUIMessageStream,
} from "./sdk/ui-streams.ts";
export { type TurnAccess, type TurnHandlerOptions, turnHandler } from "./turn-handler.ts";
