/** Runs a long agent in each way to write one, and measures what it costs, for a test and a benchmark. */
import process from "node:process";
import * as ai from "ai";
import { z } from "zod";
import { createApp } from "../../../adapters/app/mod.ts";
import { Agent, Command, MemorySaver, workflow } from "../../../src/mod.ts";
import { durable, durableCall } from "../../../src/sdk/ai-sdk/mod.ts";
import { durableTurn, streamText } from "../../../src/sdk/ai-sdk/turn/mod.ts";
import type { Wire } from "../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./durable/mock-model.ts";

export const ways = ["builder", "durable", "turn", "durableCall"] as const;
export const workloads = ["text", "screenshots", "approvals"] as const;

/** `plain` is the AI SDK by itself, which stores nothing. */
export type Way = (typeof ways)[number] | "plain";
export type Workload = (typeof workloads)[number];

interface Driver {
  readonly graph?: Wire;
  run(agent: Wire): Promise<unknown>;
}

const [prompt, thread] = ["Work.", { threadId: "t" }];

/** Each step calls one tool, which returns 2,000 characters or a screenshot. The model gets only the last two screenshots. */
export async function measureLongAgent(
  way: Way,
  workload: Workload,
  steps: number,
  screenshotChars = 100_000,
): Promise<{ bytes: number; cpuMs: number }> {
  let calls = 0;
  const model = mockModel(() => {
    model.requests.length = 0;
    return [calls < steps ? call(`call-${calls}`, "work") : say("Done.")];
  });
  const hasScreenshots = workload === "screenshots";
  const toModelOutput = ({ output: data }: Wire): Wire => ({
    type: "content",
    value: [{ type: "file", mediaType: "image/png", data: { type: "data", data } }],
  });
  const work = ai.tool({
    inputSchema: z.object({}),
    needsApproval: workload === "approvals",
    execute: async () => `${calls++}`.padEnd(hasScreenshots ? screenshotChars : 2_000, "page"),
    ...(hasScreenshots && { toModelOutput }),
  });
  const prepareStep = ({ messages }: Wire) => ({ messages: [messages[0], ...messages.slice(1).slice(-4)] });
  const settings = { model, tools: { work }, stopWhen: ai.isStepCount(steps + 1) };
  const { graph, run } = drivers[way](hasScreenshots ? { ...settings, prepareStep } : settings);
  const { store, countBytes } = createCountingStore();
  await using app = graph && createApp({ name: crypto.randomUUID(), graphs: { graph }, store });
  await app?.start();
  const start = process.cpuUsage();
  await run(app?.graphs.graph);
  const { user, system } = process.cpuUsage(start);
  if (calls !== steps) throw new Error(`The agent has made ${calls} of ${steps} calls.`);
  return { bytes: countBytes(), cpuMs: (user + system) / 1_000 };
}

const drivers: Record<Way, (settings: Wire) => Driver> = {
  plain: (settings) => ({
    run: () =>
      approveAll(
        (messages) => ai.generateText({ ...settings, messages }),
        () => true,
      ),
  }),
  builder: ({ model, tools, prepareStep = () => undefined }) => ({
    graph: Agent.builder("long").llm(model).tools(tools).prepareStep(prepareStep).maxSteps(10_000).build(),
    async run(agent) {
      let result = await agent.invoke(prompt, thread);
      while (result.approvals?.length) result = await agent.invoke(new Command({ resume: true }), thread);
    },
  }),
  durable: (settings) => ({
    graph: durable(new ai.ToolLoopAgent(settings), { name: `long-${crypto.randomUUID()}` }),
    run: (agent) =>
      approveAll(
        (messages) => agent.generate({ messages: messages.slice(-1), ...thread }),
        () => true,
      ),
  }),
  turn: (settings) => ({
    graph: durableTurn({ name: "long" }, async ({ messages }: Wire) => {
      const history = await ai.convertToModelMessages(messages, settings);
      const result = streamText({ ...settings, id: "answer", messages: history });
      return result.toUIMessageStreamResponse({ originalMessages: messages, generateMessageId: () => "answer" });
    }),
    run: playPage,
  }),
  durableCall: (settings) => ({
    graph: workflow("long", async (_prompt: string, context) => {
      await approveAll(
        (messages) =>
          durableCall(context, { id: `${messages.length}` }, (wrap) =>
            ai.generateText(wrap({ ...settings, messages })),
          ),
        (id) => context.task({ name: "approve", id }, () => true),
      );
    }),
    run: (flow) => flow.invoke(prompt, thread),
  }),
};

async function approveAll(generate: (messages: Wire[]) => Wire, decide: (id: string) => unknown): Promise<void> {
  for (const messages: Wire[] = [{ role: "user", content: prompt }]; ; ) {
    const { responseMessages, content } = await generate(messages);
    const { approvalId } = content.find(({ type }: Wire) => type === "tool-approval-request") ?? {};
    if (!approvalId) return;
    const answer = { type: "tool-approval-response", approvalId, approved: await decide(approvalId) };
    messages.push(...responseMessages, { role: "tool", content: [answer] });
  }
}

/** A page sends the whole chat with each approval, and the answer continues its last message. */
async function playPage(answer: Wire): Promise<void> {
  const messages: Wire[] = [{ id: "question", role: "user", parts: [{ type: "text", text: prompt }] }];
  for (const parts: Wire[] = []; ; ) {
    const text: string = await (await answer({ messages }, thread)).text();
    const request = /^data: (\{"type":"tool-approval-request".*)$/m.exec(text);
    if (!request) return;
    const output = /^data: (\{"type":"tool-output-available".*)$/m.exec(text);
    if (output) Object.assign(parts.at(-1), { state: "output-available", output: JSON.parse(output[1]!).output });
    const { approvalId: id, toolCallId } = JSON.parse(request[1]!);
    const part = { type: "tool-work", toolCallId, input: {}, approval: { id, approved: true } };
    parts.push({ type: "step-start" }, { ...part, state: "approval-responded" });
    messages[1] = { id: "answer", role: "assistant", parts };
  }
}

/** Counts all that is written, including what a later write replaces. */
function createCountingStore(): { store: MemorySaver; countBytes(): number } {
  const store: Wire = new MemorySaver();
  let bytes = 0;
  for (const method of ["admit", "commit", "putWrites", "putDocument"]) {
    const write = store[method].bind(store);
    store[method] = (request: unknown, ...rest: unknown[]) => {
      bytes += sizeOf(request);
      return write(request, ...rest);
    };
  }
  return { store, countBytes: () => bytes };
}

function sizeOf(value: unknown): number {
  if (value instanceof Uint8Array) return value.length;
  return typeof value === "object" && value ? Object.values(value).reduce((sum, item) => sum + sizeOf(item), 0) : 0;
}
