/** Graphs whose state, tool arguments and errors contain secrets. */
import { z } from "zod";
import { Annotation, createReactAgent, START, StateGraph, tool } from "../../../src/mod.ts";
import { scriptedModel } from "../../../src/testing/mod.ts";

const charge = tool({
  name: "charge",
  description: "Charges a card",
  input: z.object({ card: z.string() }),
  execute: async ({ card }) => `charged ${card}`,
});

/** The model passes the card number from the prompt to the tool. */
const model = scriptedModel(({ prompt }, index) => {
  const card = /card (\S+)\./.exec(JSON.stringify(prompt))?.[1] ?? "";
  const call = { type: "tool-call", toolCallId: "c1", toolName: "charge", input: JSON.stringify({ card }) } as const;
  return index === 0 ? [call] : `It is done with ${card}`;
});

export const clerk = createReactAgent({ name: "clerk", llm: model, tools: [charge] });

export const failing = new StateGraph({ card: Annotation<string>() })
  .addNode(
    "decline",
    ({ card }) => {
      throw new Error(`${card} was refused`);
    },
    { retryPolicy: { maxAttempts: 2, initialInterval: 1 } },
  )
  .addEdge(START, "decline")
  .compile({ name: "failing" });
