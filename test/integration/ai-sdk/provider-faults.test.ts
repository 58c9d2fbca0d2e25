/** Both kinds of agent against a provider that breaks off or rejects prompts, through a real provider package where it matters. */
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { generateText, streamText, ToolLoopAgent, tool } from "ai";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { entrypoint, MemorySaver } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { durable, durableCall } from "../../../src/sdk/ai-sdk/mod.ts";
import { limited } from "../../../src/storage/savers.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import { agentKinds, createAgentGraph } from "../../support/agents/agent-kinds.ts";
import { ModelServer, type Script } from "../../support/agents/model-server.ts";
import { collect } from "../../support/collect.ts";
import { errorWith } from "../../support/error-matchers.ts";
import type { Wire } from "../langgraph-api/test-cluster.ts";
import { call, mockModel, say, toChunks } from "./durable/mock-model.ts";

const inputSchema = z.object({});
const threadId = "t";
/** Backoffs take no time. */
const ports = {
  ...systemPorts,
  random: { next: () => 0 },
  timers: {
    ...systemPorts.timers,
    after: (ms: number, run: () => void) => systemPorts.timers.after(ms <= 2_000 ? 0 : ms, run),
  },
};
const overloaded = { type: "error", error: { type: "overloaded_error", message: "Overloaded" } };
const endings: Record<string, Wire[]> = {
  closes: [],
  "closes with a finish part that has no reason": [
    { type: "finish", finishReason: { unified: "other" }, usage: { inputTokens: {}, outputTokens: {} } },
  ],
  "reports an overload": [overloaded],
};

async function serve(script: Script) {
  const server = await ModelServer.listen(script);
  onTestFinished(() => server[Symbol.asyncDispose]());
  return { server, llm: createOpenAICompatible({ name: "test", baseURL: server.url })("small") };
}

/** Calls `look`, and then ends the first `count` answers like this after `parts` parts. */
function breakingModel(ending: Wire[], count: number, parts = 3) {
  const model = mockModel([[call("a", "look")], [say("It is whole.")]]);
  const doStream: typeof model.doStream = async (options) => {
    const whole = await model.doStream(options);
    if (model.requests.length === 1 || model.requests.length > count + 1) return whole;
    return {
      stream: (ReadableStream as Wire).from([...toChunks(say("Half a sentence"), 0).slice(0, parts), ...ending]),
    };
  };
  return { ...model, doStream };
}

describe.each(agentKinds)("a %s agent", (kind) => {
  function open(llm: Wire, execute: (input: object, options: Wire) => unknown = () => "found") {
    const look = vi.fn(execute);
    const tools = { look: tool({ inputSchema: z.looseObject({}), execute: look }) };
    const graph = createAgentGraph(kind, { llm, tools, ports, checkpointer: new MemorySaver() });
    const read = async () => (await graph.getState({ threadId }))!.values.messages;
    const ask = async (content: string) => {
      await collect(graph.stream({ messages: { role: "user", content } }, { threadId, streamMode: "messages" }));
      return (await read()).at(-1)!.content;
    };
    return { look, ask, read };
  }

  describe.each(Object.entries(endings))("whose stream %s", (_how, ending) => {
    test("asks again, and repeats no tool", async () => {
      const llm = breakingModel(ending, 2);
      const { ask, look } = open(llm);
      expect(await ask("Go")).toMatchObject([{ text: "It is whole." }]);
      expect([llm.requests.length, look.mock.calls.length]).toEqual([4, 1]);
    });

    test("fails once the retries are used up, and stores no half answer", async () => {
      const { ask, read } = open(breakingModel(ending, 100));
      await expect(ask("Go")).rejects.toEqual(errorWith("NodeFailed"));
      expect(JSON.stringify(await read())).not.toContain("Half");
    });
  });

  test.each([1, 3, 5])("retries a connection that is reset after %i chunks", async (breakAfter) => {
    const first = { text: "I will look.", calls: [{ id: "a", name: "look", arguments: { order: "o-7" } }] };
    const { server, llm } = await serve([{ ...first, breakAfter }, first, { text: "Found." }]);
    const { ask, look } = open(llm);
    expect(await ask("Go")).toMatchObject([{ text: "Found." }]);
    expect([server.requests.length, look.mock.calls.length]).toEqual([3, 1]);
  });

  test.each([
    ["result", {}, () => Buffer.alloc(5 * 1024 * 1024, 200)],
    ["input", Array.from({ length: 600 }).reduce((a) => ({ a }), 1), () => "found"],
  ])("answers later messages after a tool %s that exceeds a state limit", async (_what, input, execute) => {
    const respond = ({ prompt }: Wire) =>
      prompt.at(-1).content[0]?.text === "Go" ? toolCall("look", input as object) : "Hello";
    const { ask } = open(scriptedModel(respond, { chunkChars: 1e5 }), execute);
    await ask("Go").catch(() => undefined);
    expect(await ask("Never mind")).toMatchObject([{ text: "Hello" }]);
  });

  test("answers later messages after tool results that together exceed the limit of its saver", async () => {
    const llm = scriptedModel(({ prompt }: Wire) =>
      prompt.at(-1).content[0].text === "Go" ? [toolCall("look"), toolCall("look")] : "Hello",
    );
    const tools = { look: tool({ inputSchema, execute: (_input, { toolCallId }) => toolCallId.padEnd(60_000) }) };
    const checkpointer = limited(new MemorySaver(), { maxValueBytes: 100_000 });
    const graph = createAgentGraph(kind, { llm, tools, checkpointer });
    const ask = (content: string) => graph.invoke({ messages: { role: "user", content } }, { threadId });
    await expect(ask("Go")).rejects.toEqual(errorWith("StateNotSerializable"));
    expect((await ask("Never mind")).messages.at(-1)!.content).toMatchObject([{ text: "Hello" }]);
  });

  test.each([429, 500])("retries the status %i", async (status) => {
    const { server, llm } = await serve([{ status, headers: { "retry-after-ms": "1" } }, { text: "At last." }]);
    expect(await open(llm).ask("Go")).toMatchObject([{ text: "At last." }]);
    expect(server.requests).toHaveLength(2);
  });

  test("neither retries a refused key nor edits the prompt for it", async () => {
    const { server, llm } = await serve([{ status: 401 }, { text: "Hello" }]);
    const { ask } = open(llm);
    await expect(ask("I am Ada")).rejects.toEqual(errorWith("NodeFailed"));
    expect(server.requests).toHaveLength(1);
    await ask("Again");
    expect(JSON.stringify(server.requests[1]!.body)).toContain("Ada");
  });

  test("aborts the request of a cancelled run, and does not repeat it", async () => {
    const never = new Promise<never>(() => undefined);
    const { server, llm } = await serve([{ text: "one two", between: (index) => (index === 1 ? never : undefined) }]);
    const cancel = new AbortController();
    const graph = createAgentGraph(kind, { llm, ports, checkpointer: new MemorySaver() });
    const config = { threadId, signal: cancel.signal, streamMode: "messages" } as const;
    const read = async () => {
      for await (const _token of graph.stream({ messages: { role: "user", content: "Go" } }, config)) cancel.abort();
    };
    await expect(read()).rejects.toEqual(errorWith("Cancelled"));
    await expect.poll(() => server.requests.map(({ aborted }) => aborted)).toEqual([true]);
  });

  test("leaves the signal of a tool alone when its turn succeeds", async () => {
    const { ask, look } = open(breakingModel([], 1));
    await ask("Go");
    await new Promise((resolve) => setImmediate(resolve));
    expect(look.mock.calls[0]![1].abortSignal.aborted).toBe(false);
  });
});

describe("the caller of a durable agent", () => {
  const tools = { look: tool({ inputSchema, execute: () => "found" }) };
  const open = (settings: Wire): Wire =>
    durable(new ToolLoopAgent({ tools, ...settings }), { name: "a", ports, checkpointer: new MemorySaver() });

  test("gets the retried answer and each callback once", async () => {
    const [onStepStart, onStepEnd] = [vi.fn(), vi.fn()];
    const result = await open({ model: breakingModel([], 1), onStepStart }).stream({ prompt: "Go", onStepEnd });
    expect([await result.text, (await collect(result.textStream)).join("")]).toEqual(["It is whole.", "It is whole."]);
    expect([onStepStart.mock.calls.length, onStepEnd.mock.calls.length]).toEqual([2, 2]);
  });

  test("gets an error from textStream with maxRetries: 0", async () => {
    const result = await open({ model: breakingModel([], 1), maxRetries: 0 }).stream({ prompt: "Go" });
    await expect(collect(result.textStream)).rejects.toEqual(errorWith("Unavailable", { reason: "cut-off" }));
  });

  test("gets an error from textStream if the run fails outside the SDK", async () => {
    const result = await open({ model: breakingModel([], 0) }).stream({ prompt: "Go", budget: { tokens: 6 } });
    await expect(collect(result.textStream)).rejects.toEqual(errorWith("BudgetExceeded"));
  });

  test("gets a retry of a response body that breaks off", async () => {
    const { llm } = await serve([{ text: "Lost", breakAfter: 1 }, { text: "Whole" }]);
    expect((await open({ model: llm }).generate({ prompt: "Go" })).text).toBe("Whole");
  });

  test("gets the error of a file that cannot be downloaded only in its own turn", async () => {
    const model = mockModel([[say("Hello")]]);
    const experimental_download = (files: unknown[]) => (files.length > 0 ? Promise.reject(new Error("Gone")) : []);
    const agent = open({ model, experimental_download });
    const file = {
      role: "user",
      content: [{ type: "file", mediaType: "image/png", data: new URL("https://files.test/a") }],
    };
    await expect(agent.generate({ messages: [file] })).rejects.toThrow("Gone");
    expect((await agent.generate({ messages: [file, { role: "user", content: "Hi" }] })).text).toBe("Hello");
    expect(JSON.stringify(model.requests)).toContain("File omitted");
  });
});

describe("durableCall", () => {
  const run = (generate: Wire, model: Wire) => {
    const settings = {
      model,
      prompt: "Go",
      tools: { look: tool({ inputSchema, execute: () => "found" }) },
      stopWhen: () => false,
    };
    const graph = entrypoint({ name: "direct", ports, checkpointer: new MemorySaver() }, (_: number, context) =>
      durableCall(context, { id: "a" }, async (wrap) => await (await generate(wrap(settings))).text),
    );
    return { graph, text: graph.invoke(1, { threadId }) };
  };

  test("retries a response of which its readers have nothing", async () => {
    expect(await run(streamText, breakingModel([], 2, 0)).text).toBe("It is whole.");
    const { llm } = await serve([{ text: "Lost", breakAfter: 1 }, { text: "Whole" }]);
    expect(await run(generateText, llm).text).toBe("Whole");
  });

  test("fails if they have part of it, and continuing the run asks again", async () => {
    const { graph, text } = run(streamText, breakingModel([], 1));
    await expect(text).rejects.toMatchObject({ cause: errorWith("Unavailable", { reason: "cut-off" }) });
    expect(await graph.invoke(null, { threadId })).toBe("It is whole.");
  });
});
