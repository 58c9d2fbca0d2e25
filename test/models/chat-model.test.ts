/** Runs SmolLM2-135M-Instruct on llama.cpp. The assertions concern the protocol, not the quality of the answers. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { createOpenAI } from "@ai-sdk/openai";
import { afterAll, describe, expect, test, vi } from "vitest";
import { Agent, MemorySaver, type MessageInput } from "../../src/mod.ts";
import { textOf } from "../../src/sdk/agent/messages.ts";
import { chatHandler } from "../../src/sdk/ai-sdk/mod.ts";
import { Cluster } from "../e2e/cluster/support/cluster.ts";
import { collect } from "../support/collect.ts";
import { until } from "../support/wait.ts";
import { startLlamaServer } from "./llama-server.ts";
import { City, fixedLength, localModel, weatherAgent, weatherQuestion } from "./weather-agent.ts";

const contextTokens = 1_024;
const template = join(import.meta.dirname, "tool-calls.jinja");
const server = await startLlamaServer("chat", ["--ctx-size", `${contextTokens}`, "--chat-template-file", template]);
afterAll(() => server[Symbol.asyncDispose]());

const thread = { threadId: "t" };
const builder = () => Agent.builder("assistant").checkpoint(new MemorySaver());
const openai = createOpenAI({ baseURL: server.url, apiKey: "unused" });
const story = "Tell me a long story.";

describe.each([
  ["the OpenAI-compatible provider", localModel(server.url)],
  ["OpenAI's chat provider", openai.chat("chat")],
])("%s", (_name, model) => {
  const briefAgent = () => builder().llm(model, { temperature: 0, maxOutputTokens: 8 }).build();

  test("streams the text that is stored, with its usage and finish reason", async () => {
    const agent = briefAgent();
    const updates = await collect(agent.streamText(story, thread));
    const { messages, usage } = (await agent.getState(thread))!.values;
    expect(updates.length).toBeGreaterThan(2);
    expect(updates.at(-1)?.text).toBe(textOf(messages[1]));
    expect(messages[1]?.finishReason).toBe("length");
    expect(usage).toMatchObject({ calls: 1, outputTokens: 8 });
    expect(usage.inputTokens).toBeGreaterThan(5);
  });

  test("returns structured output", async () => {
    const agent = builder().llm(model, { temperature: 0, maxOutputTokens: 40 }).output(City).build();
    const { output, usage } = await agent.invoke("Name a city, as JSON.", thread);
    expect(["Oslo", "Rome"]).toContain(output?.city);
    expect(usage.calls).toBe(1);
  });

  test("trims a history that overflows the context, and stores all of it", async () => {
    const agent = briefAgent();
    const messages: MessageInput[] = [
      { role: "user", content: "word ".repeat(contextTokens) },
      { role: "assistant", content: "Noted." },
      { role: "user", content: story },
    ];
    await collect(agent.streamText({ messages }, thread));
    const stored = (await agent.getState(thread))!.values.messages;
    expect(stored).toMatchObject([{}, {}, {}, { role: "assistant", promptEdits: { skipped: { count: 2 } } }]);
  });

  test("a message that overflows the context fails only its own turn", async () => {
    const agent = briefAgent();
    await expect(agent.invoke("word ".repeat(contextTokens), thread)).rejects.toThrow(/context size/);
    expect((await agent.invoke(story, thread)).text).not.toBe("");
  });
});

test("the server's incomplete Responses API fails with advice that lets the thread continue", async () => {
  const [shared, settings] = [builder(), { temperature: 0, maxOutputTokens: 16 }];
  const agent = shared.llm(openai("chat"), settings).build();
  const first = await agent.invoke(story, thread);
  await expect(agent.invoke("Go on.", thread)).rejects.toThrow("openai.chat");
  const { usage, messages } = await shared.llm(openai.chat("chat"), settings).build().invoke(null, thread);
  expect(usage.inputTokens).toBeGreaterThan(first.usage.inputTokens + first.usage.outputTokens);
  expect(messages[3]?.promptEdits).toBeUndefined();
});

test("a forced tool runs with valid input before a structured answer", async () => {
  const onCall = vi.fn();
  const { output, messages } = await weatherAgent(server.url, onCall).output(City).build().invoke(weatherQuestion);
  expect(onCall.mock.calls).toEqual([[{ city: expect.stringMatching(/^(Oslo|Rome)$/) }]]);
  expect(messages.at(-2)?.content).toMatchObject([{ type: "tool-result", output: { value: "sunny" } }]);
  expect(["Oslo", "Rome"]).toContain(output?.city);
});

test("a forced tool call that does not fit the token limit is requested again, and then reported", async () => {
  const agent = weatherAgent(server.url, vi.fn()).llm(localModel(server.url), fixedLength(4)).build();
  const { messages, usage } = await agent.invoke(story);
  expect(usage).toMatchObject({ calls: 2, outputTokens: 8 });
  expect(messages[1]?.warnings).toMatchObject([{ feature: "toolChoice" }]);
});

test("Stop ends the generation on the server, keeps the text, and lets the chat continue", async () => {
  const agent = builder()
    .llm(localModel(server.url))
    .prepareStep(({ messages }) => fixedLength(messages.length === 1 ? 900 : 4))
    .build();
  const chat = chatHandler(agent, { authorize: () => true });
  const headers = { "content-type": "application/json" };
  const post = (path: string, body: object) =>
    chat(new Request(`http://localhost/chat${path}`, { method: "POST", headers, body: JSON.stringify(body) }));
  const response = await post("", {
    id: "t",
    message: { id: "m", role: "user", parts: [{ type: "text", text: story }] },
  });
  let events = "";
  let stopping: Promise<Response> | undefined;
  for await (const chunk of response.body!.pipeThrough(new TextDecoderStream())) {
    events += chunk;
    if (events.includes("text-delta")) stopping ??= post("/t/stop", {});
  }
  expect((await stopping)?.ok).toBe(true);
  await until(async () => !(await server.readSlot()).isGenerating, { what: "the generation to end" });
  expect((await server.readSlot()).outputTokens).toBeLessThan(900);

  const shown = [...events.matchAll(/"delta":(".*")\}/g)].map(([, delta]) => JSON.parse(delta!)).join("");
  const { messages } = await agent.invoke("Go on.", thread);
  expect(messages).toMatchObject([{}, { stopped: true, content: [{ text: shown }] }, {}, { role: "assistant" }]);
});

test("after a worker is killed mid-answer, another one answers without repeating the tool", async () => {
  await using cluster = await Cluster.open("sqlite");
  const env = { MODEL_URL: server.url, TOOL_LOG: join(cluster.folder, "tool.log") };
  const workers = await cluster.startWorkers(2, { graphs: join(import.meta.dirname, "graphs.ts"), env });
  const coordinator = cluster.coordinator(workers.map(({ address }) => address));
  await cluster.ready(coordinator, 2);
  const agent = await Agent.connect("weather", { cluster: { runner: () => coordinator }, checkpointer: cluster.saver });
  const toolPids = () => readFileSync(env.TOOL_LOG, "utf8").trim().split("\n").map(Number);

  const texts: string[] = [];
  for await (const { text } of agent.streamText(weatherQuestion, { ...thread, runId: "r" })) {
    if (texts.push(text) === 3) await workers.find(({ pid }) => pid === toolPids()[0])!.child.kill();
  }

  const added = (await agent.getState(thread))!.values.messages.slice(weatherQuestion.messages.length);
  expect(added.map(({ role }) => role)).toEqual(["assistant", "tool", "assistant"]);
  expect(texts.at(-1)).toBe(textOf(added[2]));
  expect(toolPids()).toHaveLength(1);
  expect((await cluster.saver.getRun("r"))?.state).toMatchObject({ status: "succeeded", attempt: 2 });
});
