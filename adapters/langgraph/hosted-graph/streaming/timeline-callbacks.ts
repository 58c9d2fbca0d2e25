import type { AIMessage } from "@langchain/core/messages";
import type { EndSpan, TimelineRecorder } from "../../../../src/engine/events/timeline-recorder.ts";
import { InlineCallbackHandler } from "./inline-callback-handler.ts";

/** Returns a LangChain callback handler that adds a hosted graph's model and tool calls to the run's timeline. */
export function timelineCallbacks(timeline: TimelineRecorder): InlineCallbackHandler {
  const open = new Map<string, EndSpan>();
  const end = (callId: string, ...result: Parameters<EndSpan>) => {
    open.get(callId)?.(...result);
    open.delete(callId);
  };
  return new InlineCallbackHandler("agentmatic_timeline", {
    handleChatModelStart(model, _messages, callId, _parentId, _params, _tags, metadata) {
      open.set(callId, timeline.start("model", String(metadata?.ls_model_name ?? model.id.at(-1))));
    },
    handleLLMEnd({ generations }, callId) {
      const usage = (generations[0]?.[0] as { message?: AIMessage } | undefined)?.message?.usage_metadata;
      end(callId, "ok", usage?.input_tokens, usage?.output_tokens);
    },
    handleLLMError: (_error, callId) => end(callId, "failed"),
    handleToolStart(_tool, _input, callId, _parentId, _tags, _metadata, name) {
      open.set(callId, timeline.start("tool", name ?? "tool"));
    },
    handleToolEnd: (_output, callId) => end(callId, "ok"),
    handleToolError: (error, callId) => end(callId, error?.name === "GraphInterrupt" ? "interrupted" : "failed"),
  });
}
