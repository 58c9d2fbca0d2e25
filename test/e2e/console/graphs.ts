/** The graphs of the console's tests. Their pauses only give the waterfall a shape. */
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as langgraph from "@langchain/langgraph";
import { z } from "zod";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { Agent, Annotation, END, START, StateGraph, tool } from "../../../src/mod.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";

/** True for the first call in any worker. The file holds that worker's process ID. */
function isFirstTime(name: string): boolean {
  const file = join(process.env.CONSOLE_TEST_FOLDER!, name);
  if (existsSync(file)) return false;
  writeFileSync(file, String(process.pid));
  return true;
}

const modelOptions = { delayMs: 150, chunkChars: 30, usage: { inputTokens: 812, outputTokens: 64 } };
const input = z.object({ order: z.string(), cents: z.number() });
const refundCall = toolCall("refund", { order: "A-1042", cents: 9_900 });

export const support = Agent.builder("support")
  .llm(scriptedModel([refundCall, "I have refunded **order A-1042**. The money arrives in three days."], modelOptions))
  .tools([
    tool({
      name: "refund",
      description: "Refunds an order",
      input,
      approval: true,
      execute: ({ cents }) => `${cents} cents refunded`,
    }),
  ])
  .build();

const assessor = Agent.builder("assessor")
  .llm(scriptedModel([toolCall("lookup_policy", {}), "Water damage is covered."], modelOptions), {
    region: "eu-central-1",
  })
  .tools([
    tool({
      name: "lookup_policy",
      description: "Finds the policy",
      region: "eu-west-1",
      input: z.object({}),
      execute: () => sleep(180, "home"),
    }),
  ])
  .build();

export const claims = new StateGraph({
  fault: Annotation<string>(),
  stage: Annotation<string>(),
  assessment: Annotation<string>(),
})
  .addNode("extract", () => sleep(220, { stage: "extracted" }))
  .addNode("verify", () => sleep(180, {}))
  .addNode("score_risk", async ({ fault }) => {
    if (fault === "throw" && isFirstTime(fault)) throw new Error("The risk service answered 503");
    return await sleep(320, { stage: "scored" });
  })
  .addNode("assess", async ({ fault }) => {
    if (fault === "hang" && isFirstTime(fault)) await new Promise(() => {});
    return { stage: "assessed", assessment: (await assessor.invoke("Is water damage covered?")).text };
  })
  .addNode("pay_out", () => sleep(240, { stage: "paid" }))
  .addNode("escalate", () => ({ stage: "escalated" }))
  .addEdge(START, "extract")
  .addEdge("extract", "verify")
  .addEdge("extract", "score_risk")
  .addEdge(["verify", "score_risk"], "assess")
  .addConditionalEdges("assess", ({ assessment }) => (assessment ? "pay_out" : "escalate"), ["pay_out", "escalate"])
  .addEdge("pay_out", END)
  .addEdge("escalate", END)
  .compile({ name: "claims" });

const fiveMegabytes = () => Array.from({ length: 5_000 }, (_, index) => String(index).padEnd(1_000, "x"));

/** A run of 2,000 steps or more also gets a large state. */
export const countdown = new StateGraph({ left: Annotation<number>(), rows: Annotation<string[] | undefined>() })
  .addNode("tick", ({ left = 1, rows }) => ({
    left: left - 1,
    ...(left >= 2_000 && !rows && { rows: fiveMegabytes() }),
  }))
  .addEdge(START, "tick")
  .addConditionalEdges("tick", ({ left }) => (left ? "tick" : END))
  .compile({ name: "countdown" });

export const echo = fromLangGraph(
  new langgraph.StateGraph(langgraph.MessagesAnnotation)
    .addNode("reply", () => ({
      messages: [{ role: "assistant", content: String(langgraph.interrupt("What shall I say?")) }],
    }))
    .addEdge(langgraph.START, "reply")
    .compile(),
  { name: "echo" },
);
