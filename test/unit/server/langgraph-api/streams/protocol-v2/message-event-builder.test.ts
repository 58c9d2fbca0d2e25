import { expect, test } from "vitest";
import { MessageEventBuilder } from "../../../../../../src/server/langgraph-api/streams/protocol-v2/message-event-builder.ts";

test("parallel tool calls without an index get separate content blocks", () => {
  const tool_call_chunks = ["a", "b"].map((id) => ({ id, name: "search", args: `{"q":"${id}"}` }));
  const events = new MessageEventBuilder().append(
    { key: "k", namespace: [] },
    { type: "ai", id: "m", content: "", tool_call_chunks },
  );
  expect(events.map(({ data }) => data)).toMatchObject([
    { event: "message-start" },
    { index: 0, content: { id: "a" } },
    { index: 0, delta: { args: '{"q":"a"}' } },
    { index: 1, content: { id: "b" } },
    { index: 1, delta: { args: '{"q":"b"}' } },
  ]);
});
