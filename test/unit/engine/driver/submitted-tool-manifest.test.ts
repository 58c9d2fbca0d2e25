import { expect, test, vi } from "vitest";
import { z } from "zod";
import { createReactAgent, MemorySaver, START, StateGraph, tool } from "../../../../src/mod.ts";
import { createConversationChannel } from "../../../../src/sdk/agent/messages.ts";
import { inApp } from "../../../support/in-app.ts";
import { scripted, toolCallPart } from "../../sdk/agent/model-helpers.ts";

test("keeps a run's approval settings when another release wakes it", async () => {
  const saver = new MemorySaver();
  const execute = vi.fn(() => "paid");
  const release = (approval: boolean) => {
    const pay = tool({ name: "pay", description: "Pays", input: z.object({}), approval, execute });
    const llm = scripted([[toolCallPart("c1", "pay", {})], "done"]);
    return new StateGraph({ messages: createConversationChannel() })
      .addNode("wait", async (_, ctx) => void (await ctx.waitForSignal("go")))
      .addNode("shop", createReactAgent({ name: "shop", llm, tools: [pay] }))
      .addEdge(START, "wait")
      .addEdge("wait", "shop")
      .compile();
  };
  const strict = await inApp({ graph: release(true) }, saver);
  await strict.graphs.graph.invoke({ messages: { role: "user", content: "pay" } }, { threadId: "t", onWait: "return" });
  await strict.close();

  const { graph: lenient } = (await inApp({ graph: release(false) }, saver)).graphs;
  await lenient.signal("t", "go");
  const readInterrupts = async () => (await lenient.getState({ threadId: "t" }))?.interrupts;
  await expect.poll(readInterrupts).toMatchObject([{ value: { type: "approval" } }]);
  expect(execute).not.toHaveBeenCalled();
});
