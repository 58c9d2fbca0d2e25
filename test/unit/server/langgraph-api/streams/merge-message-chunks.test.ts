import { expect, test } from "vitest";
import type { FlatMessage } from "../../../../../src/server/langgraph-api/graphs/message-conversion.ts";
import { mergeMessageChunks } from "../../../../../src/server/langgraph-api/streams/merge-message-chunks.ts";

function merge(...chunks: Partial<FlatMessage>[]): FlatMessage {
  return chunks
    .map((fields): FlatMessage => ({ type: "ai", id: "m", content: "", ...fields }))
    .reduce(mergeMessageChunks);
}

test("reasoning accumulates, and outlasts the chunks that have none", () => {
  const reasoning = (text: string) => ({ additional_kwargs: { reasoning_content: text } });
  expect(merge(reasoning("Let me "), reasoning("think."), { content: "42", additional_kwargs: {} })).toMatchObject({
    ...reasoning("Let me think."),
    content: "42",
  });
});

test("blocks other than text are kept, and joined by index", () => {
  const thinking = (text: string) => ({ type: "thinking", index: 0, thinking: text });
  const image = { type: "image", data: "AAAA" };
  const contents = [[thinking("Let me ")], [thinking("draw.")], "Two ", "cats:", [image], [image]];
  expect(merge(...contents.map((content) => ({ content }))).content).toEqual([
    thinking("Let me draw."),
    { type: "text", text: "Two cats:" },
    image,
    image,
  ]);
});
