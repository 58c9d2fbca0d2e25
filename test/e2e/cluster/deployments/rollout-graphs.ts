/** A support agent in two releases. Release 2 requires approval for refunds, and adds a tool, a node and a channel. */
import { existsSync } from "node:fs";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { z } from "zod";
import { Annotation, type CompiledGraph, createReactAgent, START, StateGraph, tool } from "../../../../src/mod.ts";
import { createConversationChannel, textOf } from "../../../../src/sdk/agent/messages.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { logEffect } from "../support/execution-log.ts";

export type Release = 1 | 2;
export const releaseVariable = "AGENTMATIC_CLUSTER_RELEASE";
/** A run for this order kills its worker in either release. */
export const poisonOrder = "poison";

/** The user's message is an order ID. A run with `context.gate` waits before each model call until that file exists. */
export function createSupport(release: Release): CompiledGraph {
  const input = z.object({ order: z.string() });
  const refund = tool({
    name: "refund",
    description: "Refunds an order",
    input,
    approval: release === 2,
    execute: ({ order }, context) => {
      logEffect(context, order);
      return "refunded";
    },
  });
  const track = tool({ name: "track", description: "Tracks an order", input, execute: () => "shipped" });
  const agent = createReactAgent({
    name: "clerk",
    tools: release === 2 ? [refund, track] : [refund],
    llm: scriptedModel(
      ({ prompt }) =>
        prompt.at(-1)?.role === "user"
          ? toolCall("refund", { order: textOf(prompt.findLast((message) => message.role === "user")) })
          : "done",
      { delayMs: 150 },
    ),
    system: async ({ messages }, { context: { gate }, signal }) => {
      if (textOf(messages.at(-1)) === poisonOrder) process.kill(process.pid, "SIGKILL");
      while (typeof gate === "string" && !existsSync(gate)) await sleep(20, undefined, { signal });
      return "Refund the order.";
    },
  });
  if (release === 1) {
    const graph = new StateGraph({ messages: createConversationChannel() })
      .addNode("clerk", agent)
      .addEdge(START, "clerk");
    return graph.compile({ name: "support" }) as never;
  }
  const receipts = Annotation<string[], string[]>({ reducer: (all, more) => [...all, ...more], default: () => [] });
  return new StateGraph({ messages: createConversationChannel(), receipts })
    .addNode("clerk", agent)
    .addNode("bill", ({ messages }) => ({ receipts: [textOf(messages.findLast(({ role }) => role === "user"))] }))
    .addEdge(START, "clerk")
    .addEdge("clerk", "bill")
    .compile({ name: "support" }) as never;
}

export const support: CompiledGraph = createSupport(process.env[releaseVariable] === "2" ? 2 : 1);
