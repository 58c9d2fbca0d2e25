/** Makes the AI SDK's agents durable, and serves agents to its `useChat`. */

export type { ChatAgent, ChatConfig } from "./chat-agent.ts";
export { type ChatAccess, type ChatHandlerOptions, chatHandler } from "./chat-handler.ts";
export type { DurableModelOptions, PerModel } from "./durable/check-settings.ts";
export { connectDurable, type RemoteDurableAgentOf } from "./durable/connect-durable.ts";
export { type DurableOptions, durable } from "./durable/durable.ts";
export type { DurableAgent, DurableRunOptions, DurableUserOption } from "./durable/durable-agent.ts";
export { type DurableCallOptions, durableCall } from "./durable/durable-call.ts";
export { toolContext } from "./durable/tool-context.ts";
export type { MetadataPart } from "./messages/metadata-parts.ts";
export type { SubagentProgress } from "./ui-stream/subagent-progress.ts";
