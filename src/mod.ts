/**
 * The main entry point of `agentmatic`: durable agent graphs that run in one process or on a cluster.
 *
 * Most programs need only `Agent` and `tool`, or `StateGraph`, `Annotation`, `Command` and `Send`, or `entrypoint` and `task`.
 * Add a saver, such as the one in `agentmatic/postgres`, and `ClusterConfig` from `agentmatic/cluster` to use workers.
 */

export { Agent, AgentBuilder, type AgentInput, type AgentResult } from "./agent/agent.ts";
export type { ConnectAgentOptions } from "./agent/connect-agent.ts";
export type { ContextWindowOptions, SummarizeOptions } from "./agent/context/context-window-options.ts";
export type { Download } from "./agent/context/resolve-files.ts";
export { mcpTools } from "./agent/mcp/lazy-mcp-tools.ts";
export type { McpClient, McpTool, McpToolsOptions } from "./agent/mcp/mcp-tools.ts";
export type {
  AgentMessage,
  BackgroundTask,
  FinishReason,
  MessageInput,
  MessagesUpdate,
  PromptEdits,
} from "./agent/messages.ts";
export type { LanguageModel } from "./agent/model/ai-sdk-version-adapter.ts";
export type { CallSettings, ToolChoice } from "./agent/model/call-settings.ts";
export type { Conversation, PrepareStep, StepInfo, StepOverrides, SystemPrompt } from "./agent/model/prepare-step.ts";
export type { AlternativeModel } from "./agent/model/retry/fallback-models.ts";
export type { RateLimitPolicy } from "./agent/model/retry/provider-rate-limit.ts";
export { type AgentChannels, type AgentState, createReactAgent, type ReactAgentOptions } from "./agent/react-agent.ts";
export type { RemoteAgentOf } from "./agent/remote/remote-agent.ts";
export type { Citation } from "./agent/retrieval/citations.ts";
export { type KeywordOptions, keywordRetriever } from "./agent/retrieval/keyword-retriever.ts";
export {
  createRetrievalAgent,
  type RetrievalAgentOptions,
  type RetrievalChannels,
  type RetrievalPolicies,
} from "./agent/retrieval/retrieval-agent.ts";
export type { Reranker, RetrievedDocument, RetrieveOptions, Retriever } from "./agent/retrieval/retriever-interface.ts";
export type { TextUpdate } from "./agent/stream-text.ts";
export type { DelegationOptions } from "./agent/supervisor/delegation.ts";
export type { OutputMode } from "./agent/supervisor/sub-agent-report.ts";
export type { AgentToolOptions, SupervisedAgent, SupervisedGraph } from "./agent/supervisor/sub-agents.ts";
export { createSupervisor, type SupervisorChannels, type SupervisorOptions } from "./agent/supervisor/supervisor.ts";
export type { AiSdkTool } from "./agent/tools/ai-sdk-tool.ts";
export type { ApprovalAnswer, ApprovalRequest, PendingApproval } from "./agent/tools/approval.ts";
export { ToolOutput } from "./agent/tools/output/multimodal-tool-output.ts";
export type { ToolSet } from "./agent/tools/read-tool-set.ts";
export {
  type AgentToolContext,
  type Approval,
  type Tool,
  type ToolContext,
  type ToolOptions,
  type ToolPolicies,
  type ToolRunContext,
  tool,
} from "./agent/tools/tool.ts";
export type { Price, Usage } from "./agent/usage/token-usage.ts";
export {
  type ClusterBinding,
  CompiledGraph,
  type GraphInput,
} from "./api/compiled-graph.ts";
export type { Configurable, HistoryOptions, InvokeConfig, ThreadConfig } from "./api/invoke-config.ts";
export { isInterrupted, type Result } from "./api/invoke-result.ts";
export { lastMessages } from "./api/last-messages.ts";
export { StateGraph, type StateGraphCompileOptions } from "./api/state-graph.ts";
export type { CheckpointConfig, StateSnapshot, TaskSnapshot } from "./api/state-snapshot.ts";
export type { MessageMetadata, StreamChunk, StreamData, TaskChunk } from "./api/stream-chunk-types.ts";
export type { StreamConfig, StreamMode } from "./api/stream-chunks.ts";
export type { OpenInterrupt } from "./checkpoint/decode-stored-interrupts.ts";
export { MemorySaver, type MemorySaverOptions } from "./checkpoint/memory/memory-saver.ts";
export type { Saver } from "./checkpoint/saver.ts";
export type { RemoteGraphOf } from "./client/connect-graph.ts";
export { connectGraph } from "./client/lazy-connect-graph.ts";
export type { ServerOptions } from "./client/server-connection.ts";
export * from "./deprecated.ts";
export { AgentmaticError, type ErrorCause, type ErrorCode, errorCodes } from "./errors.ts";
export {
  type Entrypoint,
  type EntrypointGraph,
  type EntrypointOptions,
  type EntrypointSnapshot,
  entrypoint,
} from "./functional/entrypoint.ts";
export { getConfig, getPreviousState, task } from "./functional/task.ts";
export {
  Command,
  type CommandFields,
  isCommand,
  Overwrite,
  type OverwriteValue,
  Send,
  type SendOptions,
} from "./graph/command.ts";
export type { CompileOptions } from "./graph/compiler/graph-draft.ts";
export {
  type CleanupHandler,
  type CleanupInfo,
  END,
  INTERRUPT,
  type Migrate,
  type Plan,
  START,
  type StoredState,
} from "./graph/execution-plan.ts";
export { type ChildHandle, type ChildOptions, type ChildRunContext, childRuns } from "./graph/nodes/child-runs.ts";
export type { TaskOptions } from "./graph/nodes/durable-task-options.ts";
export type { EntrypointFinal } from "./graph/nodes/entrypoint-result.ts";
export type { NodeRunContext } from "./graph/nodes/function-types.ts";
export {
  type Budget,
  type CallIdOptions,
  durableSleep,
  GraphInterrupt,
  getCurrentTaskInput,
  getWriter,
  type Interrupt,
  type InterruptOptions,
  installAsyncContext,
  interrupt,
  isGraphInterrupt,
  type Nestable,
  type NodeContext,
  type WaitForSignalOptions,
  waitForSignal,
} from "./graph/nodes/node-context.ts";
export type { AddNodes, CheckedEdges, NodeNames, WithNodes } from "./graph/nodes/node-name-types.ts";
export type { Node, NodeOptions, NodeReturn, Path } from "./graph/nodes/node-options.ts";
export { type RacedWait, type RaceWinner, raceWaits } from "./graph/nodes/race-waits.ts";
export type { JsonSchema, StandardIssue, StandardResult, StandardSchema } from "./graph/standard-schema.ts";
export { Annotation, type Channel, type ChannelSpec, type StateOf, type UpdateFor } from "./graph/state/channels.ts";
export {
  addMessages,
  type Message,
  MessagesAnnotation,
  type MessagesOf,
  messagesChannel,
  messagesReducer,
  messagesStateReducer,
  REMOVE_ALL_MESSAGES,
  RemoveMessage,
  removeMessage,
  type WithId,
} from "./graph/state/messages-channel.ts";
export type { GraphOptions, PartInit, SpecOf, StateInit } from "./graph/state/parse-state-definition.ts";
export {
  anyValue,
  barrier,
  ephemeral,
  type TopicOptions,
  topic,
  untracked,
} from "./graph/state/specialized-channels.ts";
export { MessagesValue, ReducedValue, StateSchema, UntrackedValue } from "./graph/state/state-schema.ts";
export {
  type EmbeddingIndex,
  LongTermStore,
  type LongTermStoreOptions,
  type StorePutOptions,
  type StoreSearchOptions,
} from "./long-term-store/long-term-store.ts";
export { type Cache, type CachePolicy, InMemoryCache, type InMemoryCacheOptions } from "./policy/cache.ts";
export {
  type BreakerPolicy,
  type BreakerState,
  type BreakerStatus,
  Breakers,
  defaultBreakers,
} from "./policy/circuit-breaker.ts";
export type { NodeErrorInfo } from "./policy/node-error-info.ts";
export type { LimitPolicy } from "./policy/rate-limit/limit-policy.ts";
export type { LimitPass } from "./policy/rate-limit/limit-registry.ts";
export type { RetryPolicy } from "./policy/retry.ts";
export type { TimeoutPolicy } from "./policy/timeout.ts";
export {
  type AsyncContext,
  type Clock,
  type Ids,
  type Logger,
  type Ports,
  type Random,
  silentLogger,
  systemPorts,
  type TimerOptions,
  type Timers,
} from "./ports.ts";
export { outsideRun } from "./residency/ambient-run.ts";
export { configureOutbound } from "./residency/outbound/outbound-guard.ts";
export type { OutboundOptions } from "./residency/outbound/outbound-settings.ts";
export type { StoreItem } from "./run/api/thread-search-and-store-api.ts";
export type { MessageChunk } from "./run/events/message-chunk-type.ts";
export { RunControl } from "./run/lifecycle/graceful-stop-control.ts";
export type { ChainLimits } from "./run/request/chain-limits.ts";
export type { Durability } from "./run/request/run-settings.ts";
export type { SignalOptions, SignalReceipt } from "./run/request/signal-request.ts";
export type { Priority, ResidencyRule, RunStatus } from "./run/run-record.ts";
