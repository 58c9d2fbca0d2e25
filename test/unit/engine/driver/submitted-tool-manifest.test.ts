import { expect, test, vi } from "vitest";
import { z } from "zod";
import { createReactAgent, MemorySaver, START, StateGraph, tool } from "../../../../src/mod.ts";
import { wakeRunId } from "../../../../src/run/chain-links.ts";
import { createConversationChannel } from "../../../../src/sdk/agent/messages.ts";
import { scripted, toolCallPart } from "../../sdk/agent/model-helpers.ts";

test("keeps a run's approval settings when another release wakes it", async () => {
  const saver = new MemorySaver();
  const execute = vi.fn(() => "paid");
  const release = (approval: boolean) => {
    const pay = tool({ name: "pay", description: "Pays", input: z.object({}), approval, execute });
    const llm = scripted([[toolCallPart("c1", "pay", {})], "done"]);
    const graph = new StateGraph({ messages: createConversationChannel() })
      .addNode("wait", async (_, ctx) => void (await ctx.waitForSignal("go")))
      .addNode("shop", createReactAgent({ name: "shop", llm, tools: [pay] }))
      .addEdge(START, "wait")
      .addEdge("wait", "shop")
      .compile({ checkpointer: saver });
    return graph;
  };
  const [strict, lenient] = [release(true), release(false)];
  await strict.invoke({ messages: { role: "user", content: "pay" } }, { threadId: "t", runId: "r", onWait: "return" });

  await lenient.signal("t", "go");
  await expect.poll(async () => (await saver.getRun(wakeRunId("r")))?.state.status).toBe("interrupted");
  expect((await lenient.getState({ threadId: "t" }))?.interrupts).toMatchObject([{ value: { type: "approval" } }]);
  expect(execute).not.toHaveBeenCalled();
});
