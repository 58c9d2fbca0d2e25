/** The agent. The worker loads this module, and each web server lists the same definition in its app. */
import { Agent, tool } from "agentmatic";
import { scriptedModel, toolCall } from "agentmatic/testing";
import { z } from "zod";
import { policy } from "./policy.ts";

const refund = tool({
  name: "refund",
  description: "Refunds an order.",
  input: z.object({ order: z.string() }),
  approval: true,
  execute: ({ order }) => {
    console.log(`Refunded order ${order}`);
    return { refunded: order };
  },
});

// Needs no API key. Replace it with the model of any AI SDK provider.
const model = scriptedModel(
  ({ prompt }) => {
    const last = prompt.at(-1)!;
    const content = JSON.stringify(last.content);
    if (last.role === "tool")
      return content.includes("refunded") ? "Your refund is on its way." : "I have left the order as it is.";
    return /refund/i.test(content) ? toolCall("refund", { order: "A-1042" }) : policy;
  },
  { chunkChars: 4, delayMs: 80 },
);

export const support = Agent.builder("support").llm(model).tools([refund]).build();
