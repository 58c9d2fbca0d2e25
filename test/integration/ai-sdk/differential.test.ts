/** Sends the same conversations through the `ai` package and through an agent, and compares requests and outcomes. */
import { anthropic } from "@ai-sdk/anthropic";
import { generateText, jsonSchema, type ModelMessage, stepCountIs, streamText, type ToolSet, tool } from "ai";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import { z as z3 } from "zod/v3";
import {
  type CallSettings,
  createReactAgent,
  MemorySaver,
  type MessageChunk,
  type MessageInput,
  type ReactAgentOptions,
} from "../../../src/mod.ts";
import { textOf } from "../../../src/sdk/agent/messages.ts";
import { anthropicMessages, mockProvider, providers, type Reply } from "./provider-mocks.ts";

vi.stubGlobal("AI_SDK_LOG_WARNINGS", false);

const png = "iVBORw0KGgoAAAANSUhEUg==";
const done = { text: "Done." };
// All arguments are given, because the SDK writes schema defaults into the history and we keep what the model sent.
const weather = { id: "c1", name: "weather", input: { city: "Oslo", days: 2 } };
const question: MessageInput = { role: "user", content: "Hello" };

function createTools() {
  const executed: unknown[] = [];
  const tools = {
    weather: tool({
      description: "Returns the weather",
      inputSchema: z.object({ city: z.string().optional(), days: z.number().default(1) }),
      execute: (input, { toolCallId, messages }) => {
        executed.push({ input, toolCallId, roles: messages.map(({ role }) => role) });
        return { degrees: 3 };
      },
    }),
    count: tool({
      inputSchema: z3.object({ to: z3.number().describe("The last number") }),
      strict: true,
      async *execute({ to }) {
        yield 0;
        yield to;
      },
      toModelOutput: ({ output }) => ({ type: "text", value: `Counted to ${output}` }),
    }),
    screenshot: tool({
      inputSchema: jsonSchema<object>({ type: "object", properties: {} }),
      execute: () => png,
      toModelOutput: ({ output }) => ({
        type: "content",
        value: [{ type: "image-data", data: output, mediaType: "image/png" }],
      }),
    }),
  };
  return { executed, tools };
}

interface Scenario {
  readonly replies: readonly Reply[];
  readonly message?: MessageInput;
  readonly settings?: CallSettings & Pick<ReactAgentOptions, "system" | "prepareStep">;
  readonly tools?: ToolSet;
}

const scenarios: Readonly<Record<string, Scenario>> = {
  "call settings": {
    replies: [done],
    settings: {
      system: "Be brief.",
      temperature: 0,
      maxOutputTokens: 500,
      topP: 0.5,
      topK: 3,
      seed: 7,
      presencePenalty: 0.1,
      frequencyPenalty: 0.2,
      stopSequences: ["END"],
      toolChoice: "none",
      headers: { "x-team": "blue" },
      providerOptions: {
        openai: { user: "u1" },
        anthropic: { metadata: { userId: "u1" } },
        google: { labels: { user: "u1" } },
      },
    },
  },
  "parallel tool calls": {
    replies: [{ text: "Checking.", calls: [weather, { id: "c2", name: "count", input: { to: 3 } }] }, done],
  },
  "an image from a tool": { replies: [{ calls: [{ id: "c1", name: "screenshot", input: {} }] }, done] },
  "a mislabelled data URL with an empty caption": {
    replies: [done],
    message: {
      role: "user",
      content: [
        { type: "text", text: "" },
        { type: "file", mediaType: "image/jpeg", data: { type: "url", url: new URL(`data:image/jpeg;base64,${png}`) } },
      ],
    },
  },
  prepareStep: {
    replies: [{ calls: [weather] }, done],
    settings: {
      prepareStep: ({ stepNumber }) =>
        stepNumber === 0
          ? { activeTools: ["weather"], toolChoice: { type: "tool", toolName: "weather" } }
          : { instructions: "Wrap up.", temperature: 0.3 },
    },
  },
  "a provider's tool": {
    replies: [done],
    tools: { web_search: anthropic.tools.webSearch_20250305({ maxUses: 2 }) } as ToolSet,
  },
  "a tool call at the token limit": {
    replies: [{ text: "Let me", calls: [{ ...weather, input: {} }], finish: "length" }],
  },
  "a content filter": { replies: [{ text: "First", finish: "filter" }] },
  "a server error": { replies: [{ fault: 500 }, done] },
};

type Provider = (typeof providers)[number];

async function runSdk(provider: Provider, scenario: Scenario, streamed: boolean) {
  const { model, requests } = await mockProvider(provider, scenario.replies);
  const { tools, executed } = createTools();
  const messages = [(scenario.message ?? question) as ModelMessage];
  const options = {
    ...(scenario.settings as object),
    model,
    messages,
    tools: scenario.tools ?? (tools as ToolSet),
    stopWhen: stepCountIs(5),
  };
  const result = streamed ? streamText(options) : await generateText(options);
  const { inputTokens, outputTokens } = await result.totalUsage;
  return {
    requests,
    executed,
    text: await result.text,
    finishReason: await result.finishReason,
    inputTokens,
    outputTokens,
  };
}

async function runAgent(provider: Provider, scenario: Scenario, streamed: boolean) {
  const { model, requests } = await mockProvider(provider, scenario.replies);
  const { tools, executed } = createTools();
  const agent = createReactAgent({
    ...scenario.settings,
    name: "a",
    llm: model,
    tools: scenario.tools ?? tools,
    rateLimit: { initialMs: 1 },
    checkpointer: new MemorySaver(),
  });
  const input = { messages: scenario.message ?? question };
  const thread = { threadId: "t" };
  let shown: MessageChunk[] = [];
  if (streamed) {
    for await (const part of agent.stream(input, { ...thread, streamMode: "messages" })) {
      const [chunk] = part as [MessageChunk];
      shown = chunk.type === "retract" ? shown.filter(({ id }) => id !== chunk.id) : [...shown, chunk];
    }
  } else await agent.invoke(input, thread);
  const { messages, usage } = (await agent.getState(thread))!.values;
  const last = messages.at(-1);
  if (streamed) {
    const chunks = shown.filter(({ id }) => id === last?.id);
    expect(chunks.map((chunk) => (chunk.type === "text-delta" ? chunk.delta : chunk.type)).join("")).toBe(textOf(last));
  }
  const { inputTokens, outputTokens } = usage;
  return {
    requests,
    executed,
    text: textOf(last),
    finishReason: last?.finishReason ?? "stop",
    inputTokens,
    outputTokens,
  };
}

describe.each(providers)("$name", (provider) => {
  describe.each([false, true])("streamed: %s", (streamed) => {
    test.each(Object.entries(scenarios))("matches the AI SDK for %s", async (_name, scenario) => {
      const expected = await runSdk(provider, scenario, streamed);
      expect(expected.requests).toHaveLength(scenario.replies.length);
      expect(await runAgent(provider, scenario, streamed)).toEqual(expected);
    });
  });

  test.each(["cut", "reset"] as const)("retries a stream that is %s, without running its tool call", async (fault) => {
    const outcome = await runAgent(provider, { replies: [{ text: "Half", calls: [weather], fault }, done] }, true);
    expect(outcome).toMatchObject({ text: "Done.", executed: [] });
    expect(outcome.requests[1]).toEqual(outcome.requests[0]);
  });
});

test("a paused turn continues as one message, also if a continuation is overloaded mid-stream", async () => {
  const replies = [{ text: "Searching. ", finish: "pause" }, { text: "Half", fault: "overloaded" }, done] as const;
  const { text, requests, inputTokens } = await runAgent(anthropicMessages, { replies }, true);
  expect({ text, inputTokens }).toEqual({ text: "Searching. Done.", inputTokens: 20 });
  expect(requests[2]?.body.messages).toMatchObject([{ role: "user" }, { role: "assistant" }]);
});
