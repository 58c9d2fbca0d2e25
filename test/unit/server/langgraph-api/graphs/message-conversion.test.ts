import { expect, test } from "vitest";
import { findMessages } from "../../../../../src/server/langgraph-api/graphs/message-conversion.ts";

test("other records with an ID, a type and content are not messages", () => {
  const messages = ["human", "ai", "tool"].map((type) => ({ id: type, type, content: "Hi" }));
  expect(findMessages({ messages, files: [{ id: "f", type: "markdown", content: "# Title" }] })).toEqual(messages);
});
