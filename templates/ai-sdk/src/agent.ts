import { env, pid } from "node:process";
import { setTimeout } from "node:timers/promises";
import { durable, toolContext } from "agentmatic/ai-sdk";
import { ToolLoopAgent, tool } from "ai";
import { z } from "zod";
import { model, modelRegion } from "./model.ts";

const refund = tool({
  description: "Refunds an order",
  inputSchema: z.object({ order: z.string() }),
  async execute({ order }, options) {
    const { idempotencyUuid, signal } = toolContext(options);
    console.log(`Refunding order ${order} in process ${pid} with key ${idempotencyUuid}`);
    // Call your payment API here, and pass it the key: a call that a crash interrupts is repeated with the same one.
    await setTimeout(Number(env.REFUND_DELAY_MS ?? 0), undefined, { signal });
    return `Order ${order} is refunded.`;
  },
});

const remember = tool({
  description: "Saves a fact about the customer for later conversations",
  inputSchema: z.object({ fact: z.string() }),
  async execute({ fact }, options) {
    const { store, idempotencyUuid } = toolContext(options);
    await store.put(["facts"], idempotencyUuid, { fact });
    return "I will remember that.";
  },
});

const recall = tool({
  description: "Lists the latest facts that were saved about the customer",
  inputSchema: z.object({}),
  async execute(_input, options) {
    // The store has only this customer's facts.
    const facts = (await toolContext(options).store.search(["facts"])).map(({ value }) => value.fact);
    return facts.length > 0 ? `You told me: ${facts.join("; ")}` : "I know nothing about you yet.";
  },
});

const agent = new ToolLoopAgent({
  model,
  instructions: "You help the customers of a shop. Be brief.",
  tools: { refund, remember, recall },
  toolApproval: { refund: "user-approval" },
});

/** This is only a definition. Call `app.graphs.support`, which stores every step. */
export const support = durable(agent, {
  name: "support",
  llmRegion: modelRegion,
});
