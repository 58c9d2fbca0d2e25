import type { LanguageModelV3, LanguageModelV3CallOptions } from "@ai-sdk/provider";
import { expect, test } from "vitest";
import { type AgentMessage, createReactAgent } from "../../../../src/mod.ts";
import { addMessages, readMessages, textOf } from "../../../../src/sdk/agent/messages.ts";
import { buildPrompt } from "../../../../src/sdk/agent/prompt/build-prompt.ts";
import { decodeValue, encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { errorWith, invalidField, type Mention } from "../../../support/error-matchers.ts";
import { generateResult } from "./model-helpers.ts";

const userMessage = (text: string, id?: string): AgentMessage => ({
  role: "user",
  content: [{ type: "text", text }],
  ...(id === undefined ? {} : { id }),
});

test("addMessages appends, replaces by ID and does not mutate its arguments", () => {
  const current = Object.freeze([userMessage("a", "1"), userMessage("b"), userMessage("c", "3")]);
  expect(addMessages(current, { role: "user", content: "d" })).toEqual([...current, userMessage("d")]);
  expect(addMessages(current, [userMessage("A", "1"), userMessage("n", "9"), userMessage("N", "9")])).toEqual([
    userMessage("A", "1"),
    userMessage("b"),
    userMessage("c", "3"),
    userMessage("N", "9"),
  ]);
  expect(current).toHaveLength(3);
});

test("rejects invalid messages with their path", () => {
  const cases: [value: unknown, field: string, ...mentions: Mention[]][] = [
    ["hi", "messages"],
    [[{ role: "system", content: "x" }], "messages[0].role", "system"],
    [[{ role: "constructor", content: "x" }], "messages[0].role"],
    [[{ role: "user" }], "messages[0].content"],
    [[{ role: "tool", content: "x" }], "messages[0].content"],
    [[{ role: "user", content: "x", id: 1 }], "messages[0].id"],
    [[{ role: "user", content: ["x"] }], "messages[0].content[0].type", "text", "file"],
    [[{ role: "user", content: [{ type: "tool-call" }] }], "messages[0].content[0].type"],
    [[{ role: "user", content: [{ type: "text", text: 1 }] }], "messages[0].content[0].text"],
    [[{ role: "user", content: [{ type: "file", mediaType: "image/png", data: "x" }] }], "messages[0].content[0].data"],
    [
      [{ role: "user", content: [{ type: "file", mediaType: "image/png", data: { type: "url", url: "x" } }] }],
      "messages[0].content[0].data.url",
    ],
    [[{ role: "tool", content: [{ type: "tool-result", toolCallId: "1" }] }], "messages[0].content[0].toolName"],
    [
      [{ role: "tool", content: [{ type: "tool-result", toolCallId: "1", toolName: "t", output: "x" }] }],
      "messages[0].content[0].output",
    ],
  ];
  for (const [value, field, ...mentions] of cases) {
    expect(() => readMessages(value), field).toThrow(invalidField(field, ...mentions));
  }
});

test("stores files and custom message fields, but omits custom fields from the prompt", () => {
  const url = { type: "url", url: "https://example.org/a.png" };
  const sent = [
    { role: "user", content: [{ type: "file", mediaType: "image/png", data: url }], createdAt: new Date(0) },
  ];
  const messages = addMessages([], sent as never);
  expect(messages[0]).toMatchObject({ content: [{ data: { url: new URL(url.url) } }], createdAt: new Date(0) });
  const decoded = decodeValue(encodeValue(messages)) as AgentMessage[];
  expect(decoded).toEqual(messages);
  expect(buildPrompt(undefined, decoded)[0]).toEqual({ role: "user", content: messages[0]!.content });
});

test("textOf joins only the text parts of a message", () => {
  const message: AgentMessage = {
    role: "assistant",
    content: [
      { type: "reasoning", text: "hm" },
      { type: "text", text: "a" },
      { type: "text", text: "b" },
    ],
  };
  expect([textOf(message), textOf(undefined), textOf({ role: "tool", content: [] })]).toEqual(["ab", "", ""]);
});

test("omits empty text from the prompt", () => {
  const text = (...texts: string[]) => texts.map((value) => ({ type: "text", text: value }) as const);
  const prompt = buildPrompt(undefined, [
    userMessage("one"),
    { role: "assistant", content: text("") },
    userMessage("two"),
    { role: "assistant", content: text("", "fine") },
  ]);
  expect(prompt.map(({ role }) => role)).toEqual(["user", "user", "assistant"]);
  expect(prompt[2]!.content).toEqual(text("fine"));
});

test("adds a placeholder result only for tool calls that have none", () => {
  const call = (toolCallId: string) => ({ type: "tool-call", toolCallId, toolName: "t", input: {} }) as const;
  const result = (toolCallId: string): AgentMessage => ({
    role: "tool",
    content: [{ type: "tool-result", toolCallId, toolName: "t", output: { type: "text", value: "ok" } }],
  });
  const prompt = buildPrompt(undefined, [
    { role: "assistant", content: [call("1"), call("2"), call("3")] },
    result("1"),
    result("3"),
    userMessage("next"),
    { role: "assistant", content: [call("4")] },
  ]);
  expect(prompt.map(({ role }) => role)).toEqual(["assistant", "tool", "user", "assistant", "tool"]);
  const resultsAt = (index: number) =>
    (prompt[index]!.content as { toolCallId: string; output: { type: string; value: string } }[]).map(
      ({ toolCallId, output }) => `${toolCallId} ${output.type === "text" ? output.value : output.type}`,
    );
  expect(resultsAt(1)).toEqual(["1 ok", "3 ok", "2 error-text"]);
  expect(resultsAt(4)).toEqual(["4 error-text"]);
});

test("omits a tool result whose call was removed from the conversation", () => {
  const result = (...ids: string[]): AgentMessage => ({
    role: "tool",
    content: ids.map((toolCallId) => {
      return { type: "tool-result", toolCallId, toolName: "t", output: { type: "text", value: "ok" } };
    }),
  });
  const call: AgentMessage = {
    role: "assistant",
    content: [{ type: "tool-call", toolCallId: "2", toolName: "t", input: {} }],
  };
  const prompt = buildPrompt(undefined, [
    result("1"),
    userMessage("next"),
    call,
    result("1", "2"),
    userMessage("last"),
    result("2"),
  ]);
  expect(prompt.map(({ role }) => role)).toEqual(["user", "assistant", "tool", "user"]);
  expect(prompt[2]!.content).toMatchObject([{ toolCallId: "2" }]);
  expect(prompt[2]!.content).toHaveLength(1);
});

test("converts files to and from the v3 model format", async () => {
  const calls: LanguageModelV3CallOptions[] = [];
  const bytes = new Uint8Array([1, 2]);
  const llm: LanguageModelV3 = {
    specificationVersion: "v3",
    provider: "test",
    modelId: "old",
    supportedUrls: {},
    doGenerate: async (options) => {
      calls.push(options);
      return { ...generateResult([]), content: [{ type: "file", mediaType: "image/png", data: bytes }] } as never;
    },
    doStream: () => Promise.reject(new Error("streaming was not expected")),
  };
  const ask = (data: unknown) =>
    createReactAgent({ name: "a", llm }).invoke({
      messages: { role: "user", content: [{ type: "file", mediaType: "image/png", data }] } as never,
    });
  const { messages } = await ask({ type: "data", data: "AAAA" });
  expect(calls[0]!.prompt[0]).toMatchObject({ content: [{ type: "file", data: "AAAA" }] });
  expect(calls[0]!.abortSignal).toBeInstanceOf(AbortSignal);
  expect(messages[1]).toMatchObject({ content: [{ type: "file", data: { type: "data", data: bytes } }] });
  await ask({ type: "url", url: "https://example.org/a.png" });
  expect(calls[1]!.prompt[0]).toMatchObject({ content: [{ data: new URL("https://example.org/a.png") }] });
  await expect(ask({ type: "text", text: "x" })).rejects.toMatchObject({
    code: "NodeFailed",
    cause: errorWith("Unsupported", {}, "v3", "text"),
  });
});
