import { AIMessageChunk, type BaseMessage } from "@langchain/core/messages";
import type { StreamEvent } from "@langchain/core/tracers/log_stream";
import { abandoned } from "../../../../src/server/langgraph-api/streams/protocol-v2/message-event-builder.ts";
import type { Retraction } from "./retraction-callbacks.ts";
import type { LangGraphChunk } from "./stream-graph.ts";

type MessageTuple = readonly [
  Pick<BaseMessage, "id"> & { readonly event?: string },
  { readonly langgraph_checkpoint_ns?: string; readonly run_id?: string },
];

interface StreamedMessage {
  readonly id: string;
  /** The ID of the model call, if the chunk has it. */
  readonly callId: string | undefined;
  /** The namespace of the task that streamed the message. */
  readonly task: string | undefined;
  /** Builds the chunk that withdraws the message, in the format of the message's own chunks. */
  readonly toChunk: (message: AIMessageChunk) => LangGraphChunk;
}

/** The events that carry a chat model's tokens, in versions 2 and 1 of `streamEvents`. */
const tokenEvents: readonly string[] = ["on_chat_model_stream", "on_llm_stream"];

/**
 * Turns the worker's retractions into token chunks with `response_metadata.retracted`. They are otherwise empty, so a
 * loop that was written for LangGraph can concatenate them like any other chunk. Version 3 of `streamEvents` has an
 * `error` event for this purpose instead.
 */
export async function* withRetractions(chunks: AsyncIterable<LangGraphChunk>): AsyncGenerator<LangGraphChunk, void> {
  const streamed = new Map<string, StreamedMessage>();
  for await (const chunk of chunks) {
    const [, mode, data] = chunk;
    if (mode !== "retract") {
      const message = readMessage(chunk);
      if (message && !streamed.has(message.id)) streamed.set(message.id, message);
      yield chunk;
      continue;
    }
    const retraction = data as Retraction;
    for (const { id, callId, task, toChunk } of streamed.values()) {
      const matches =
        "task" in retraction ? task === retraction.task : id === retraction.messageId || callId === retraction.callId;
      if (!matches) continue;
      streamed.delete(id);
      yield toChunk(new AIMessageChunk({ id, content: "", response_metadata: { retracted: true } }));
    }
  }
}

function readMessage([path, mode, data]: LangGraphChunk): StreamedMessage | undefined {
  if (mode === "messages") {
    const [{ id, event }, metadata] = data as MessageTuple;
    if (!id) return undefined;
    const toChunk: StreamedMessage["toChunk"] = (message) => [path, mode, [event ? abandoned : message, metadata]];
    return { id, callId: metadata.run_id, task: metadata.langgraph_checkpoint_ns, toChunk };
  }
  const event = data as StreamEvent;
  if (mode !== "events" || !tokenEvents.includes(event.event)) return undefined;
  // Version 1 wraps the message in a generation if the model provides one.
  const wrapped: BaseMessage | undefined = event.data.chunk?.message;
  const id: string | undefined = (wrapped ?? event.data.chunk)?.id;
  if (!id) return undefined;
  return {
    id,
    callId: event.run_id,
    task: event.metadata.langgraph_checkpoint_ns,
    toChunk: (message) => [path, mode, { ...event, data: { chunk: wrapped ? { text: "", message } : message } }],
  };
}
