/** Serves agents to the AI SDK's `useChat`. */
export { type ChatAccess, type ChatHandlerOptions, chatHandler } from "./chat-handler.ts";
export type { ChatAgent, ChatConfig } from "./chat-thread.ts";
export type { SubagentProgress } from "./ui-stream/subagent-progress.ts";
