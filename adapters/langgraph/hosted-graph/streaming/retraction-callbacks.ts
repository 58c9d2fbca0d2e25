import { createEvent } from "../../../../src/engine/events/stream-events.ts";
import type { RunScope } from "../../../../src/engine/execution/run-scope-types.ts";
import { sleep } from "../../../../src/ports.ts";
import type { HostedSettings } from "../invocation/decode-run-settings.ts";
import { InlineCallbackHandler } from "./inline-callback-handler.ts";

/**
 * Returns the callback handler, if the run needs one, that withdraws a failed model call's tokens from clients of the
 * LangGraph API. LangGraph itself leaves them beside the retry's.
 */
export function retractionCallbacks(scope: RunScope, { client, stream }: HostedSettings): InlineCallbackHandler[] {
  if (client || !stream.modes?.some((mode) => mode === "messages" || mode === "protocol")) return [];
  const messageIds = new Map<string, string | undefined>();
  const handler = new InlineCallbackHandler("agentmatic_retraction", {
    handleLLMNewToken(_token, _index, callId, _parentId, _tags, { chunk } = {}) {
      if (!messageIds.has(callId)) messageIds.set(callId, chunk && "message" in chunk ? chunk.message.id : undefined);
    },
    handleLLMEnd: (_output, callId) => void messageIds.delete(callId),
    async handleLLMError(_error, callId) {
      const messageId = messageIds.get(callId) ?? `run-${callId}`;
      messageIds.delete(callId);
      // The call's last tokens may still be in LangGraph's stream.
      await sleep(scope.ports.timers, 0);
      if (scope.cancellation.stopped || !scope.wants("custom")) return;
      scope.streamedText?.retract(messageId);
      scope.emit(createEvent(scope, "", "custom", { data: { langgraph: [[], "retract", { messageId, callId }] } }));
    },
  });
  return [handler];
}
