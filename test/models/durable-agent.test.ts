/** Compares a plain and a durable AI SDK agent on SmolLM2-135M-Instruct. */
import { join } from "node:path";
import { type ModelMessage, ToolLoopAgent, tool } from "ai";
import { afterAll, expect, test, vi } from "vitest";
import { MemorySaver } from "../../src/mod.ts";
import { durable, toolContext } from "../../src/sdk/ai-sdk/mod.ts";
import { collect } from "../support/collect.ts";
import { startLlamaServer } from "./llama-server.ts";
import { City, localModel, weatherQuestion } from "./weather-agent.ts";

const template = join(import.meta.dirname, "tool-calls.jinja");
const server = await startLlamaServer("chat", ["--ctx-size", "1024", "--chat-template-file", template]);
afterAll(() => server[Symbol.asyncDispose]());

const messages = weatherQuestion.messages as ModelMessage[];

function createAgent(wait: (options: { toolCallId: string }) => unknown, onStepEnd: () => void) {
  const execute = async (_: unknown, options: { toolCallId: string }) => {
    await wait(options);
    return "sunny";
  };
  return new ToolLoopAgent({
    model: localModel(server.url),
    temperature: 0,
    maxOutputTokens: 60,
    // A cached prompt can change the rounding, and so the text.
    providerOptions: { llama: { cache_prompt: false } },
    tools: { weather: tool({ description: "The weather of a city", inputSchema: City, execute }) },
    prepareStep: ({ stepNumber }) =>
      stepNumber === 0
        ? { toolChoice: { type: "tool", toolName: "weather" } }
        : { activeTools: [], maxOutputTokens: 8 },
    onStepEnd,
  });
}

test.each(["generate", "stream"] as const)("%s matches the plain agent, across a replay", async (mode) => {
  const ask = async (agent: Pick<ReturnType<typeof createAgent>, "generate" | "stream">) => {
    const result = await agent[mode]({ messages });
    const streamed = "textStream" in result ? (await collect(result.textStream)).join("") : undefined;
    const steps = (await result.steps).map(({ text, finishReason, toolResults, usage }) => ({
      text,
      finishReason,
      results: toolResults.map(({ input, output }) => ({ input, output })),
      tokens: usage.totalTokens,
    }));
    return { streamed, steps };
  };
  const onStepEnd = vi.fn();
  const expected = await ask(createAgent(String, String));
  const sleeping = createAgent((options) => toolContext(options).sleep(10), onStepEnd);
  const agent = durable(sleeping, { name: "weather", checkpointer: new MemorySaver() });
  expect(await ask(agent)).toEqual(expected);
  expect(expected.steps[0]?.results).toMatchObject([{ output: "sunny" }]);
  expect(onStepEnd).toHaveBeenCalledTimes(2);
});
