import { env, pid } from "node:process";
import { setTimeout } from "node:timers/promises";
import { Agent, tool } from "agentmatic";
import { z } from "zod";
import { model, modelRegion } from "./model.ts";

const refund = tool({
  name: "refund",
  description: "Refunds an order",
  input: z.object({ order: z.string() }),
  approval: true,
  async execute({ order }, { idempotencyUuid, signal }) {
    console.log(`Refunding order ${order} in process ${pid} with key ${idempotencyUuid}`);
    // Call your payment API here, and pass it the key: a call that a crash interrupts is repeated with the same one.
    await setTimeout(Number(env.REFUND_DELAY_MS ?? 0), undefined, { signal });
    return `Order ${order} is refunded.`;
  },
});

const remember = tool({
  name: "remember",
  description: "Saves a fact about the customer for later conversations",
  input: z.object({ fact: z.string() }),
  async execute({ fact }, { store, idempotencyUuid }) {
    await store.put(["facts"], idempotencyUuid, { fact });
    return "I will remember that.";
  },
});

const recall = tool({
  name: "recall",
  description: "Lists the latest facts that were saved about the customer",
  input: z.object({}),
  async execute(_input, { store }) {
    // The store has only this customer's facts.
    const facts = (await store.search(["facts"])).map(({ value }) => value.fact);
    return facts.length > 0 ? `You told me: ${facts.join("; ")}` : "I know nothing about you yet.";
  },
});

/** This is only a definition. Call `app.graphs.support`, which stores every step. */
export const support = Agent.builder("support")
  .llm(model, { region: modelRegion })
  .system("You help the customers of a shop. Be brief.")
  .tools([refund, remember, recall])
  .build();
