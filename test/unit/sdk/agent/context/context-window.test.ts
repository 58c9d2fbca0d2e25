import { tool as sdkTool } from "ai";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import {
  Agent,
  type AgentMessage,
  MemorySaver,
  type MessageInput,
  type ReactAgentOptions,
  RemoveMessage,
  ToolOutput,
  tool,
} from "../../../../../src/mod.ts";
import { scriptedModel, toolCall } from "../../../../../src/testing/mod.ts";
import { type AgentKind, agentKinds, createAgentGraph } from "../../../../support/agents/agent-kinds.ts";
import { invalidField, nodeFailedWith } from "../../../../support/error-matchers.ts";

const rejection = (message: string) => Object.assign(new Error(message), { statusCode: 400 });
const windowOf = (chars: number) => (prompt: string) => prompt.length > chars && "prompt is too long";
const reader = (execute: () => unknown) => [tool({ name: "read", description: "Reads", input: z.object({}), execute })];
const pdfAt = (url: string): MessageInput => ({
  role: "user",
  content: [{ type: "file", mediaType: "application/pdf", data: { type: "url", url: new URL(url) } }],
});

/** A thread whose model calls a tool when the user says "read". Each turn uses a new agent, as after a restart. */
function chatWith(
  kind: AgentKind,
  options: Partial<ReactAgentOptions> = {},
  problemOf: (prompt: string) => string | false = () => false,
) {
  const prompts: string[] = [];
  const model = scriptedModel([toolCall("read", {}), "ok"]);
  const llm: typeof model = {
    ...model,
    supportedUrls: { "application/pdf": [/^https:/] },
    doGenerate: async ({ prompt }) => {
      prompts.push(JSON.stringify(prompt));
      const problem = problemOf(JSON.stringify(prompt));
      if (problem) throw rejection(problem);
      const wantsTool = JSON.stringify(prompt.at(-1)).includes('"text":"read"');
      return await model.doGenerate({ prompt: wantsTool ? [] : [{ role: "assistant", content: [] }] });
    },
  };
  llm.doStream = async (request) => {
    const { content } = await llm.doGenerate(request);
    return await scriptedModel([content as never]).doStream({ prompt: [] });
  };
  const checkpointer = new MemorySaver();
  const say = (...input: (string | MessageInput | RemoveMessage)[]) => {
    const messages = input.map((content) =>
      typeof content === "string" ? { role: "user" as const, content } : content,
    );
    return new Agent(createAgentGraph(kind, { llm, checkpointer, ...options } as never)).invoke(
      { messages },
      { threadId: "t" },
    );
  };
  return { say, prompts };
}

const chat = chatWith.bind(undefined, "builder");
const huge = "x".repeat(300_000);

test.each([
  ["text", huge],
  ["JSON", { huge }],
  ["multimodal", new ToolOutput([{ type: "text", text: huge }])],
])("an oversized %s result is stored whole but sent truncated", async (_kind, result) => {
  const { say, prompts } = chat({ tools: reader(() => result) });
  expect(JSON.stringify(await say("read"))).toContain(huge);
  expect(prompts[1]?.length).toBeLessThan(101_000);
});

test("unpaired surrogates and blank text never reach the model", async () => {
  const { say, prompts } = chat({ system: "\ud83d", tools: reader(() => ({ "\ud83d": ["\ude42"] })) });
  await say("cut \ud83d", " ", "read");
  expect(prompts.at(-1)).not.toMatch(/\\ud|"text":" "/);
});

test("an unsupported URL fails its turn unless the application downloads it", async () => {
  const file = pdfAt("app://uploads/a.pdf");
  const strict = chat();
  await expect(strict.say(file)).rejects.toThrow(nodeFailedWith(invalidField("messages", "download")));
  await strict.say("Hello?");
  expect(strict.prompts).toEqual([expect.not.stringContaining("app://")]);

  const download = vi.fn(async () => ({ data: new Uint8Array([42]) }));
  const { say, prompts } = chat({ download });
  await say(file, pdfAt("https://files.test/b.pdf"), pdfAt("data:text/plain,a%20b"));
  expect(download).toHaveBeenCalledOnce();
  expect(prompts[0]).toMatch(/\{"0":42\}.*b\.pdf.*YSBi/);
});

test.each([4, 5, 6, 7, 8])("trimming to %i messages keeps calls with their results", async (maxTokens) => {
  const { say, prompts } = chat({ tools: reader(() => "data"), contextWindow: { maxTokens, countTokens: () => 1 } });
  await say("read");
  await say("read");
  expect((await say("read")).messages).toHaveLength(12);
  for (const prompt of prompts) {
    const roles = JSON.parse(prompt).map(({ role }: MessageInput) => role[0]);
    expect(roles.join("")).toMatch(/^(uata)*u(at)?$/);
    expect(roles.length).toBeLessThan(maxTokens);
  }
});

test("trimming within a long turn keeps the user's question", async () => {
  const llm = scriptedModel((_call, index) => (index < 4 ? toolCall("read", {}) : "ok"));
  const agent = Agent.builder("a")
    .llm(llm)
    .tools(reader(() => "data"))
    .contextWindow({ maxTokens: 5, countTokens: () => 1 });
  await agent.build().invoke("Go");
  expect(llm.calls[4]?.prompt.map(({ role }) => role)).toEqual(["user", "assistant", "tool"]);
});

describe("with the results of background tasks,", () => {
  const resultOf = (runId: string, text: string = runId): MessageInput => ({
    role: "user",
    content: [{ type: "text", text }],
    backgroundResult: { runId, toolName: "research", toolCallId: runId, status: "succeeded" },
  });

  test("trimming keeps the user's message and the latest results, and drops earlier results", async () => {
    const { say, prompts } = chat({ contextWindow: { maxTokens: 5, countTokens: () => 1 } });
    const readTexts = () => JSON.parse(prompts.at(-1)!).map(({ content }: AgentMessage) => Object(content[0]).text);
    await say("Earlier");
    await say("Question", resultOf("A"), resultOf("B"));
    expect(readTexts()).toEqual(["Question", "A", "B"]);
    await say(resultOf("C"), resultOf("D"));
    expect(readTexts()).toEqual(["Question", "C", "D"]);
    await say("Next");
    expect(readTexts()).toEqual(["Next"]);
  });

  test.each<[string, Partial<ReactAgentOptions>]>([
    ["a token budget", { contextWindow: { maxTokens: 2_000 } }],
    ["a rejection", {}],
  ])("%s shortens the results instead of dropping the user's message", async (_cause, options) => {
    const { say, prompts } = chat(options, windowOf(9_000));
    const question = "Why? ".repeat(700);
    await say(question, ...["A", "B", "C"].map((id) => resultOf(id, `Result ${id}`.padEnd(2_500, "."))));
    expect(prompts.at(-1)).toMatch(/(Why\? ){700}.*Result A.*Result B.*Result C/);
  });
});

test("a full window is halved, so that most prompts start with the previous one, until its size changes", async () => {
  const options = { contextWindow: { maxTokens: 21, countTokens: () => 1 } };
  const { say, prompts } = chat(options);
  for (let turn = 0; turn < 30; turn++) await say(`Turn ${turn}.`);
  const misses = prompts.slice(1).filter((prompt, index) => !prompt.startsWith(prompts[index]!.slice(0, -1)));
  expect(misses.map((prompt) => JSON.parse(prompt).length)).toEqual([9, 9, 9, 9]);
  options.contextWindow = { ...options.contextWindow, maxTokens: 100 };
  await say("Again");
  expect(prompts.at(-1)).toContain("Turn 0.");
});

test("a summary is checkpointed, charged to the run, and rebuilt when a summarized message is removed", async () => {
  const llm = scriptedModel(({ prompt }) => (JSON.stringify(prompt).includes("Ada") ? "Name: Ada" : "No name"));
  const { say, prompts } = chat({ contextWindow: { maxTokens: 9, countTokens: () => 1, summarize: { llm } } });
  await say({ role: "user", content: "I am Ada", id: "name" });
  for (const text of ["2", "3", "4"]) await say(text);
  expect((await say("5")).usage.calls).toBe(2);
  expect((await say("6")).messages).toHaveLength(12);
  expect(llm.calls).toHaveLength(1);
  expect(prompts.at(-1)).toContain("Name: Ada");
  await say(new RemoveMessage({ id: "name" }), "7");
  expect(prompts.at(-1)).toContain("No name");
});

test("a failed summary falls back to trimming", async () => {
  const llm = scriptedModel([new Error("down")]);
  const { say, prompts } = chat({ contextWindow: { maxTokens: 3, countTokens: () => 1, summarize: { llm } } });
  await say("First");
  expect((await say("Second")).text).toBe("ok");
  expect(prompts.at(-1)).not.toContain("First");
});

test("history that one model could not fit is sent to another", async () => {
  const options: Partial<ReactAgentOptions> = {};
  const { say, prompts } = chat(options, windowOf(2_000));
  await say("I am Ada");
  for (let turn = 0; turn < 5; turn++) await say("word ".repeat(80));
  expect(prompts.at(-1)).not.toContain("Ada");
  const larger = scriptedModel(() => "ok");
  options.llm = { ...larger, modelId: "larger" };
  await say("Who am I?");
  expect(JSON.stringify(larger.calls[0]?.prompt)).toContain("Ada");
});

test.each<[string, Partial<ReactAgentOptions>, number]>([
  ["a token budget", { contextWindow: { maxTokens: 200 } }, Infinity],
  ["a summary", { contextWindow: { maxTokens: 200, summarize: { llm: scriptedModel(() => "A chat.") } } }, Infinity],
  ["a rejection", {}, 1_200],
])("the model still knows of the tool calls in turns that were cut by %s", async (_cause, options, maxChars) => {
  const execute = vi.fn().mockRejectedValueOnce(new Error("down")).mockReturnValue("secret");
  const { say, prompts } = chat({ ...options, tools: reader(execute) }, windowOf(maxChars));
  for (const text of ["read", "read", "read", "x".repeat(600), "y".repeat(600)]) await say(text);
  expect(prompts.at(-1)).not.toContain("secret");
  expect(prompts.at(-1)).toContain("read returned an error (1), read ran (2)");
});

// The tests above are for the builder alone. `durable` has no context window options, and sends the SDK's own prompt until one is rejected.
describe.each(agentKinds)("after a rejection, with a %s agent", (kind) => {
  const chat = chatWith.bind(undefined, kind);

  test("a result that overflows a small window is shortened before any history is dropped", async () => {
    const { say, prompts } = chat(
      { tools: { read: sdkTool({ inputSchema: z.object({}), execute: () => huge }) } },
      windowOf(10_000),
    );
    await say("I am Ada");
    await say("read");
    expect(prompts.at(-1)).toContain("Ada");
  });

  test.each([
    ["text", "poison", "invalid request"],
    ["file", pdfAt("https://files.test/poison.pdf"), "invalid file"],
    ["oversized paste", `poison${huge}`, "maximum context length exceeded"],
  ])("a rejected %s fails only its own turn", async (_kind, message, problem) => {
    const { say, prompts } = chat({}, (prompt) => prompt.includes("poison") && problem);
    await say("I am Ada");
    await expect(say(message)).rejects.toMatchObject({ code: "NodeFailed" });
    await say("Hello?");
    prompts.length = 0;
    expect(JSON.stringify(await say("Again"))).toContain("poison");
    expect(prompts).toEqual([expect.stringContaining("Ada")]);
  });

  test("a file that expires after it was accepted is left out", async () => {
    const { say } = chat({}, (prompt) => /a\.pdf.*Later/.test(prompt) && "cannot download the file");
    await say(pdfAt("https://files.test/a.pdf"));
    expect((await say("Later")).text).toBe("ok");
  });

  test("a thread that outgrows the window continues, and most turns need one request", async () => {
    const { say, prompts } = chat({}, windowOf(5_000));
    for (let turn = 0; turn < 20; turn++) await say("word ".repeat(80));
    expect(prompts.length).toBeGreaterThan(20);
    expect(prompts.length).toBeLessThan(25);
  });
});
