/** The agent and the chain, written with agentmatic. Workers load this module. */
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import type { LanguageModelV3, LanguageModelV3Prompt, LanguageModelV3StreamPart } from "@ai-sdk/provider";
import { z } from "zod";
import { readScript, streamTokens } from "./answer-script.ts";
import { type Backend, type Binding, chainLength } from "./backend.ts";
import { importBuilt } from "./built-package.ts";

const { Agent, Annotation, START, StateGraph, tool, workflow } = await importBuilt("");

const usage = {
  inputTokens: { total: 1, noCache: 1, cacheRead: 0, cacheWrite: 0 },
  outputTokens: { total: 1, text: 1, reasoning: 0 },
};

async function* answer(prompt: LanguageModelV3Prompt): AsyncGenerator<LanguageModelV3StreamPart> {
  const question = prompt.findLast((message) => message.role === "user")!;
  const script = readScript(question.content.find((part) => part.type === "text")!.text);
  const callsTool = script.callsTool && question === prompt.at(-1);
  if (callsTool) {
    await sleep(script.intervalMs);
    yield { type: "tool-call", toolCallId: crypto.randomUUID(), toolName: "weather", input: '{"city":"Oslo"}' };
  } else {
    yield { type: "text-start", id: "text" };
    for await (const delta of streamTokens(script)) yield { type: "text-delta", id: "text", delta };
    yield { type: "text-end", id: "text" };
  }
  yield { type: "finish", usage, finishReason: { unified: callsTool ? "tool-calls" : "stop", raw: undefined } };
}

function toStream<T>(source: AsyncIterator<T>): ReadableStream<T> {
  return new ReadableStream({
    async pull(controller) {
      const next = await source.next();
      if (next.done) controller.close();
      else controller.enqueue(next.value);
    },
  });
}

const scriptedModel: LanguageModelV3 = {
  specificationVersion: "v3",
  provider: "bench",
  modelId: "scripted",
  supportedUrls: {},
  doGenerate: () => Promise.reject(new Error("The benchmark only streams.")),
  doStream: async ({ prompt }) => ({ stream: toStream(answer(prompt)) }),
};

const model = process.env.BENCH_MODEL_URL ? (await import("./provider-model.ts")).providerModel : scriptedModel;

const weather = tool({
  name: "weather",
  description: "Reports the weather",
  input: z.object({ city: z.string() }),
  execute: () => "rain",
});

function buildChain() {
  const graph = new StateGraph({ count: Annotation<number>() });
  let previous: string = START;
  for (let step = 0; step < chainLength; step++) {
    const node: string = `step${step}`;
    graph.addNode(node, ({ count }) => ({ count: count + 1 })).addEdge(previous, node);
    previous = node;
  }
  return graph.compile({ name: "chain" });
}

export const agent = Agent.builder("chat").llm(model).tools([weather]).build();
export const chain = buildChain();
const rows =
  process.env.BENCH_TASKS === "large" &&
  Array.from({ length: 100 }, (_, id) => ({ id, email: `user${id}@example.com`, tags: ["new"], note: "x".repeat(35) }));
export const tasks = workflow("tasks", async (start: number, ctx) => {
  let count = start;
  while (rows && count < chainLength) ({ count } = await ctx.task(`step${count}`, () => ({ count: count + 1, rows })));
  while (count < chainLength) count = await ctx.task(`step${count}`, () => count + 1);
  return count;
});

/** Runs the definitions in an app, which executes them itself unless it is given a cluster. */
export async function nativeBackend({ checkpointer, cluster }: Binding): Promise<Backend> {
  const { chatHandler } = await importBuilt("/ai-sdk");
  const { createApp } = await importBuilt("/app");
  const app = createApp({ graphs: { agent, chain, tasks }, store: checkpointer, ...(cluster && { cluster }) });
  await app.start();
  return {
    fetch: chatHandler(app.graphs.agent, { authorize: () => true }),
    async *chat(threadId, input) {
      for await (const event of app.graphs.agent.stream(input, { threadId, streamMode: "messages" })) {
        const [chunk] = event as readonly [{ type: string; delta: string }, unknown];
        if (chunk.type === "text-delta") yield chunk.delta;
      }
    },
    async runChain() {
      const thread = { threadId: crypto.randomUUID() };
      return process.env.BENCH_TASKS
        ? Number(await app.graphs.tasks.invoke(0, thread))
        : (await app.graphs.chain.invoke({ count: 0 }, thread)).count;
    },
  };
}
