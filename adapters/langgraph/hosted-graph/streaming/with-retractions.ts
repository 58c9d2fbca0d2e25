import { AIMessageChunk, type BaseMessage } from "@langchain/core/messages";
import type { Retraction } from "./retraction-callbacks.ts";
import type { LangGraphChunk } from "./stream-graph.ts";

type MessageTuple = readonly [BaseMessage, { readonly langgraph_checkpoint_ns?: string }];

/**
 * Turns the worker's retractions into `messages` chunks with `response_metadata.retracted`. They are otherwise empty, so a
 * loop that was written for LangGraph can concatenate them like any other chunk.
 */
export async function* withRetractions(chunks: AsyncIterable<LangGraphChunk>): AsyncGenerator<LangGraphChunk, void> {
  const streamed = new Map<string, { readonly path: readonly string[]; readonly metadata: MessageTuple[1] }>();
  for await (const chunk of chunks) {
    const [path, mode, data] = chunk;
    if (mode === "messages") {
      const [{ id }, metadata] = data as MessageTuple;
      if (id && !streamed.has(id)) streamed.set(id, { path, metadata });
    }
    if (mode !== "retract") {
      yield chunk;
      continue;
    }
    const retraction = data as Retraction;
    for (const [id, { path, metadata }] of streamed) {
      const matches =
        "task" in retraction ? metadata.langgraph_checkpoint_ns === retraction.task : id === retraction.messageId;
      if (!matches) continue;
      streamed.delete(id);
      yield [
        path,
        "messages",
        [new AIMessageChunk({ id, content: "", response_metadata: { retracted: true } }), metadata],
      ];
    }
  }
}
