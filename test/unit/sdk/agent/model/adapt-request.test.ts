// @isolate Its fake timers would also drive the polling that other files have left behind.
import type { LanguageModelV4Prompt } from "@ai-sdk/provider";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { Agent, type AgentMessage, createReactAgent, MemorySaver, ToolOutput, tool } from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { toUIMessages } from "../../../../../src/sdk/ai-sdk/messages/ui-messages.ts";
import { scriptedModel, toolCall } from "../../../../../src/testing/mod.ts";
import { generateResult } from "../model-helpers.ts";

const thread = { threadId: "t" };
const builder = () => Agent.builder("a").checkpoint(new MemorySaver());
const pay = (execute: () => unknown) => [tool({ name: "pay", description: "Pays", input: z.object({}), execute })];
const user = (text: string): AgentMessage => ({ role: "user", content: [{ type: "text", text }] });
const call = { toolCallId: "call_1", toolName: "pay" };
const history: AgentMessage[] = [
  user("Pay"),
  {
    role: "assistant",
    content: [{ type: "tool-call", ...call, input: { to: "Ada" }, providerOptions: { openai: { itemId: "fc_1" } } }],
  },
  { role: "tool", content: [{ type: "tool-result", ...call, output: { type: "text", value: "receipt" } }] },
  user("Hello?"),
  user("Go on"),
];

/** Answers with its prompt, unless the prompt's roles or JSON match the pattern. */
function rejecting(pattern: RegExp, message: string, statusCode?: number) {
  const doGenerate = async ({ prompt }: { prompt: LanguageModelV4Prompt }) => {
    const text = `${prompt.map(({ role }) => role)} ${JSON.stringify(prompt)}`;
    if (pattern.test(text)) throw Object.assign(new Error(message), { statusCode });
    return generateResult([{ type: "text", text }]);
  };
  return { ...scriptedModel([]), doGenerate };
}

test.each([
  ["Unexpected role 'user' after role 'tool'", /tool,user/, 400],
  ["Conversation roles must alternate", /user,user/, 400],
  ["Tool call id was call_1 but must be a-z, A-Z, 0-9, with a length of 9.", /call_1/, 400],
  ["Item with id 'fc_1' not found.", /fc_1/, 404],
])("a fallback gets the whole history after: %s", async (message, pattern, status) => {
  const agent = builder()
    .llm(rejecting(/./, "down"))
    .fallbacks([rejecting(pattern, message, status)])
    .build();
  expect((await agent.invoke({ messages: history }, thread)).text).toMatch(/Pay.*Ada.*receipt.*Hello.*Go on/);
});

test.each([
  ["Invalid message order", /tool,user/, 400],
  ["Conversation roles must alternate", /user,user/, 500],
  ["Tool call IDs should be alphanumeric strings with length 9!", /call_1/, 500],
  ["Item with id 'fc_1' not found.", /fc_1/, 404],
])("only the first step has a rejected request after: %s", async (message, pattern, status) => {
  const llm = rejecting(pattern, message, status);
  const requests = vi.spyOn(llm, "doGenerate");
  const agent = builder().llm(llm).build();
  await agent.invoke({ messages: history }, thread);
  const stored = { type: "text", text: "Done", providerOptions: { openai: { itemId: "msg_2" } } } as const;
  const { text } = await agent.invoke({ messages: [{ role: "assistant", content: [stored] }, user("More")] }, thread);
  expect(requests).toHaveBeenCalledTimes(3);
  expect(text).toContain("msg_2");
});

test.each([/receipt/, /Ada/])("the model learns that a tool ran although %s is rejected", async (pattern) => {
  const agent = builder()
    .llm(rejecting(pattern, "invalid", 400))
    .build();
  expect((await agent.invoke({ messages: history }, thread)).text).toMatch(/"tool-call".*The tool ran/);
});

test.each([undefined, 403, 500])("a URL that fails with status %s does not break the next turn", async (status) => {
  const agent = builder()
    .llm(rejecting(/files\.test/, "cannot fetch", status), { maxRetries: 0 })
    .build();
  const data = { type: "url", url: new URL("https://files.test/a.png") } as const;
  const messages: AgentMessage[] = [{ role: "user", content: [{ type: "file", mediaType: "image/png", data }] }];
  await expect(agent.invoke({ messages }, thread)).rejects.toThrow("cannot fetch");
  expect((await agent.invoke("Hello?", thread)).text).toContain("File omitted");
});

test.each([Buffer.from([7]), Uint8Array.of(7), Uint8Array.of(7).buffer])("stores a file given as %o", async (data) => {
  const tools = pay(() => new ToolOutput([{ type: "file", mediaType: "image/png", data: { type: "data", data } }]));
  const agent = builder()
    .llm(scriptedModel([toolCall("pay", {}), "ok"]))
    .tools(tools)
    .build();
  const { messages } = await agent.invoke(
    { messages: [{ role: "user", content: [{ type: "image", image: data }] }] },
    thread,
  );
  const file = { type: "file", data: { type: "data", data: Uint8Array.of(7) } };
  expect(messages).toMatchObject([{ content: [file] }, {}, { content: [{ output: { value: [file] } }] }, {}]);
});

test("an agent's graph accepts a Buffer", async () => {
  const { graph } = builder()
    .llm(scriptedModel(["ok"]))
    .build();
  const file = { type: "file", mediaType: "image/png", data: { type: "data", data: Buffer.from([7]) } } as const;
  const { messages } = await graph.invoke({ messages: [{ role: "user", content: [file] }] }, thread);
  expect(messages[0]?.content).toMatchObject([{ data: { data: Uint8Array.of(7) } }]);
});

test("citations reach results and chats, and warnings are logged once without their text", async () => {
  const source = { type: "source", sourceType: "url", id: "s", url: "https://news.test" } as const;
  const warnings = [{ type: "unsupported" as const, feature: "seed", details: "private" }];
  const llm = { ...scriptedModel([]), doGenerate: async () => ({ ...generateResult([source]), warnings }) };
  const log = vi.fn();
  const agent = new Agent(createReactAgent({ name: "a", llm, ports: { ...systemPorts, logger: { log } } }));
  await agent.invoke("Hi");
  const { sources, messages } = await agent.invoke("Hi");
  expect([sources, messages[1]?.warnings]).toEqual([[source], warnings]);
  expect(toUIMessages({ messages, interrupts: [], uncommitted: [] }, {})[1]?.parts.at(-1)).toEqual({
    type: "source-url",
    sourceId: "s",
    url: source.url,
  });
  expect(JSON.stringify(log.mock.calls).match(/seed|private/g)).toEqual(["seed"]);
});

test.each([undefined, 60_000, { idleTimeout: 60_000 }])("a hung model falls back with timeout %o", async (timeout) => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  try {
    const called = Promise.withResolvers<void>();
    const hang = () => new Promise<never>(() => called.resolve());
    const llm = { ...scriptedModel([]), doGenerate: hang, doStream: hang };
    const fallbacks = [scriptedModel(["ok"])];
    const result = new Agent(createReactAgent({ name: "a", llm, fallbacks, ...(timeout ? { timeout } : {}) })).invoke(
      "Hi",
    );
    await called.promise;
    await vi.advanceTimersByTimeAsync(timeout ? 61_000 : 301_000);
    expect((await result).text).toBe("ok");
  } finally {
    vi.useRealTimers();
  }
});

test("resuming after a result could not be converted does not repeat the tool", async () => {
  const execute = vi.fn(() => new Map());
  const agent = builder()
    .llm(scriptedModel([toolCall("pay", {}), "ok"]))
    .tools(pay(execute))
    .build();
  await expect(agent.invoke("Pay", thread)).rejects.toThrow("Map");
  expect(JSON.stringify(await agent.invoke(null, thread))).toContain("The tool ran");
  expect(execute).toHaveBeenCalledOnce();
});

test("a server that ignores a named tool choice is offered only that tool, and required to call it", async () => {
  const script = scriptedModel(({ toolChoice }) => (toolChoice?.type === "required" ? toolCall("pay", {}) : "Sure"));
  const other = tool({ name: "other", description: "Waits", input: z.object({}), execute: () => "" });
  const agent = Agent.builder("a")
    .llm({ ...script, provider: "llama.chat" })
    .tools([...pay(() => "paid"), other])
    .prepareStep(({ stepNumber }) => (stepNumber === 0 ? { toolChoice: { type: "tool", toolName: "pay" } } : {}))
    .build();
  const { messages, usage } = await agent.invoke("Pay");
  expect([messages.map(({ role }) => role), usage.calls]).toEqual([["user", "assistant", "tool", "assistant"], 3]);
  await agent.invoke("Pay");
  const requests = script.calls.map(({ toolChoice, tools }) => `${toolChoice?.type} ${tools?.length}`);
  expect(requests).toEqual(["tool 2", "required 1", "auto 2", "required 1", "auto 2"]);
});

test("the AI SDK's older file parts in an imported tool result reach the model as files", async () => {
  const llm = scriptedModel(() => "ok");
  const output = { type: "content", value: [{ type: "image-data", data: "Bw==", mediaType: "image/png" }] };
  const result = { role: "tool", content: [{ type: "tool-result", ...call, output }] } as const;
  await builder()
    .llm(llm)
    .build()
    .invoke({ messages: [...history.slice(0, 2), result] }, thread);
  const file = { type: "file", mediaType: "image/png", data: { type: "data", data: "Bw==" } };
  expect(llm.calls[0]?.prompt[2]?.content).toMatchObject([{ output: { value: [file] } }]);
});
