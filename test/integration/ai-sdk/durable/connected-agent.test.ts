/** What must also work for an agent behind a URL, whose server has none of the backend's functions. */
import { jsonSchema, ToolLoopAgent } from "ai";
import { expect, test, vi } from "vitest";
import { chatHandler, connectDurable, durable, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { expectWarnings } from "../../../support/warnings.ts";
import { TestChat } from "../../../unit/sdk/ai-sdk/test-chat.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./mock-model.ts";
import { serve } from "./serve-agent.ts";
import { createShop, inputSchema, prompt } from "./shop.ts";

expectWarnings("Run failed");

async function connect(refund: object): Promise<Wire> {
  const { plain } = createShop(String, { tools: { refund: { inputSchema, ...refund } } });
  const server = await serve(durable(plain, { name: "shop" }).graph);
  return await connectDurable("shop", { ...server, user: (options: Wire) => options?.id });
}

test("a chat has metadata and the results of tools, before and after a reload", async () => {
  const agent = await connect({ execute: () => "paid", toModelOutput: () => ({ type: "text", value: "ok" }) });
  const handler = chatHandler(agent, {
    authorize: () => true,
    toolOutput: "result",
    messageMetadata: ({ part }) =>
      part.type === "finish" ? { tokens: part.totalUsage.totalTokens } : { [part.type]: 1 },
  });
  const chat = await TestChat.load(handler);
  await chat.sendMessage({ text: prompt });
  for (const page of [chat, await TestChat.load(handler)]) {
    expect(page.transcript[1]).toBe("One moment. | tool-refund: paid | It is done.");
    expect(page.lastMessage!.metadata).toEqual({ start: 1, "finish-step": 1, tokens: 10 });
  }
});

test.each(["model", "result"] as const)(
  "a chat with toolOutput %s shows a tool as running beside a finished one",
  async (toolOutput) => {
    const gate = Promise.withResolvers<string>();
    const model = mockModel([[call("c1", "fast"), call("c2", "slow")], [say("Done")]]);
    const empty = jsonSchema({ type: "object" });
    const tools = {
      fast: { inputSchema: empty, execute: async () => "a" },
      slow: { inputSchema: empty, execute: () => gate.promise },
    };
    const server = await serve(durable(new ToolLoopAgent({ model, tools }), { name: "shop" }).graph);
    const chat = await TestChat.load(
      chatHandler(await connectDurable("shop", server), { authorize: () => true, toolOutput }),
    );
    const sent = chat.sendMessage({ text: prompt });
    const states = () => chat.lastMessage?.parts.flatMap((part) => ("toolCallId" in part ? part.state : []));
    await expect
      .poll(states, { timeout: 20_000 })
      .toEqual([toolOutput === "result" ? "output-available" : "input-available", "input-available"]);
    gate.resolve("b");
    await sent;
    expect(chat.transcript[1]).toBe("tool-fast: a | tool-slow: b | Done");
  },
);

test("a call takes its user from its options, and an approval can be answered only once", async () => {
  const execute = vi.fn((_: object, options: Wire) => toolContext(options).user);
  const agent = await connect({ execute, needsApproval: true });
  const [messages, options] = [[{ role: "user", content: prompt }], { id: "ada" }];
  const { responseMessages, content } = await agent.generate({ messages, options });
  const answer = { type: "tool-approval-response", approvalId: content.at(-1).approvalId, approved: true };
  const call = { messages: [...messages, ...responseMessages, { role: "tool", content: [answer] }], options };
  expect((await agent.generate(call)).text).toBe("It is done.");
  await expect(agent.generate(call)).rejects.toEqual(errorWith("Conflict"));
  expect(execute.mock.results).toEqual([{ type: "return", value: "ada" }]);
});
