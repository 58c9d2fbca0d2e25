/** An agent with a price, whose model fails once and warns about a setting. */
import { z } from "zod";
import { createReactAgent, tool } from "../../../src/mod.ts";
import { type ScriptedModel, scriptedModel, toolCall } from "../../../src/testing/mod.ts";

const outage = Object.assign(new Error("The upstream server is restarting"), { statusCode: 502 });
const scripted = scriptedModel(
  [
    { content: [toolCall("find_order", { order: "A-1042" })], errors: [outage] },
    "Yes. The order is three days old, so you get **99.00 EUR** back.",
  ],
  { delayMs: 60, usage: { inputTokens: 812, outputTokens: 64 } },
);
const llm: ScriptedModel = {
  ...scripted,
  doGenerate: async (options) => ({
    ...(await scripted.doGenerate(options)),
    warnings: [{ type: "unsupported", feature: "topK" }],
  }),
};
const findOrder = tool({
  name: "find_order",
  description: "Finds an order",
  input: z.object({ order: z.string() }),
  execute: () => ({ status: "delivered", ageDays: 3, cents: 9_900 }),
});

export const refunds = createReactAgent({
  name: "refunds",
  llm,
  tools: [findOrder],
  system: "You handle refunds for a web shop.\nRefund orders that are less than 30 days old.",
  temperature: 0.2,
  topK: 40,
  headers: { "x-api-key": "not-for-the-console" },
  price: { inputPerMillion: 2, outputPerMillion: 6 },
  rateLimit: { initialMs: 20 },
});
