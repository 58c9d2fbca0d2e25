/** While a page shows an approval request, a sleep or a child can wake another tool call of the same answer. */

import { describe, expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { type AgentToolContext, CompiledGraph, createReactAgent, MemorySaver, tool } from "../../../../src/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { decodeMessages } from "../../../../src/storage/waits/messages/stored-messages.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { InProcessCluster } from "../../../integration/features/in-process-cluster.ts";
import { TestChat } from "./test-chat.ts";

const common = { description: "A tool.", input: z.object({}) };
const finished = "tool-pay: paid | tool-look: found | Done.";

describe.each(["in process", "on a cluster"])("an approval %s", (where) => {
  /** Returns once the page shows the request and the other call has woken. */
  async function setUp(afterWait: (context: AgentToolContext) => unknown) {
    const pay = vi.fn(() => "paid");
    const look = vi.fn(afterWait);
    const tools = [
      tool({ ...common, name: "pay", approval: true, execute: pay }),
      tool({ ...common, name: "look", execute: (_, context) => context.waitForSignal("go").then(() => look(context)) }),
    ];
    const llm = scriptedModel([[toolCall("pay", {}), toolCall("look", {})], "Done."]);
    const agent = createReactAgent({ name: "chat", llm, tools });
    const cluster = where === "in process" ? undefined : await InProcessCluster.start([agent.plan]);
    const graph = cluster?.asClient(agent) ?? new CompiledGraph(agent.plan, { checkpointer: new MemorySaver() });
    onTestFinished(async () => {
      await cluster?.[Symbol.asyncDispose]();
    });
    const handler = chatHandler(graph, { authorize: () => true });
    const chat = await TestChat.load(handler, { reconnects: true });
    await chat.sendMessage({ text: "Pay." });
    await graph.signal("c1", "go", null);
    await expect.poll(() => look).toHaveBeenCalled();
    const { saver } = await graph.openThread("c1");
    const countRuns = async () => (await saver.listRuns({ statuses: ["queued", "running"], limit: 9 })).length;
    const listMessages = async () => decodeMessages(await saver.waits.readMail("c1")).map(({ type }) => type);
    return { chat, handler, pay, countRuns, listMessages };
  }

  it("is queued behind the woken call", async () => {
    const result = Promise.withResolvers<string>();
    const { chat, pay, listMessages } = await setUp(() => result.promise);
    await chat.decide(true);
    await expect.poll(listMessages).toContain("resume");
    result.resolve("found");
    await expect.poll(() => chat.transcript[1]).toBe(finished);
    expect(pay).toHaveBeenCalledOnce();
  });

  it("reaches a page that is reloaded meanwhile once the woken call has ended", async () => {
    const result = Promise.withResolvers<string>();
    const { handler } = await setUp(() => result.promise);
    const reloaded = await TestChat.load(handler);
    const resumed = reloaded.resumeStream();
    result.resolve("found");
    await resumed;
    expect(reloaded.transcript[1]).toBe("tool-pay: approval-requested | tool-look: found");
  });

  it("stays open beside a question whose reply is rejected with a reason", async () => {
    const schema = z.string("must be a city");
    const { handler, countRuns } = await setUp((context) => context.interrupt("Where?", { schema }));
    await expect.poll(countRuns).toBe(0);
    const chat = await TestChat.load(handler);
    const { transcript } = chat;
    const { id } = chat.lastMessage!.parts.at(-1) as { id: string };
    await chat.sendMessage(undefined, { body: { resume: { [id]: 7 } } });
    expect(chat.error?.message).toContain("must be a city");
    expect((await TestChat.load(handler)).transcript).toEqual(transcript);
  });

  it("shows the result that the page has missed", async () => {
    const { chat, countRuns } = await setUp(() => "found");
    await expect.poll(countRuns).toBe(0);
    await chat.decide(true);
    await expect.poll(() => chat.transcript[1]).toBe(finished);
  });

  it("shows the question that the page has missed", async () => {
    const { chat, countRuns } = await setUp((context) => context.interrupt("Where?"));
    await expect.poll(countRuns).toBe(0);
    await chat.decide(true);
    await expect.poll(() => chat.transcript[1]).toMatch(/^tool-pay: paid .* data-interrupt$/);
  });
});
