import * as ai from "ai";
import { expect, vi } from "vitest";
import { z } from "zod";
import { sumSpending } from "../../../../src/run/model-usage.ts";
import { toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { generateText, streamText, ToolLoopAgent } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { expectWarnings } from "../../../support/warnings.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { describeSituations, type TestAgent } from "./ways.ts";

expectWarnings("Run failed");

const usage = { inputTokens: 1_000, outputTokens: 100 };
/** One call costs 2. */
const price = { inputPerMillion: 1_000, outputPerMillion: 10_000 };
const inputSchema = z.object({});
const usageOf = (calls: number, cost = 2 * calls) => ({
  calls,
  inputTokens: 1_000 * calls,
  outputTokens: 100 * calls,
  cost,
});

/** Runs an agent that calls its tool once, and so makes two model calls of its own. Returns how the run has ended. */
async function runLead(agent: TestAgent, execute: Wire, options: object, settings: object = {}) {
  const model = scriptedModel([toolCall("work", {}), "Done."], { usage });
  await agent.deploy({ model, tools: { work: { inputSchema, execute } }, options, settings });
  await agent.ask().catch(() => undefined);
  const run = await agent.waitForRun();
  return { end: run.error?.code ?? run.status, usage: sumSpending(run.usage) };
}

function createResearcher(steps: number, modelOptions: object = {}) {
  const script = (_call: unknown, index: number) => (index + 1 < steps ? toolCall("search", {}) : "Notes.");
  const search = ai.tool({ inputSchema, execute: () => "A page." });
  return { model: scriptedModel(script, { usage, ...modelOptions }), tools: { search }, stopWhen: ai.isStepCount(30) };
}

const subAgents = {
  generateText: async (settings) => void (await generateText({ ...settings, prompt: "Tea" })),
  streamText: async (settings) => void (await streamText({ ...settings, prompt: "Tea", onError() {} }).consumeStream()),
  ToolLoopAgent: async (settings) => void (await new ToolLoopAgent(settings).generate({ prompt: "Tea" })),
} satisfies Record<string, (settings: ReturnType<typeof createResearcher>) => Promise<undefined>>;

for (const [name, ask] of Object.entries(subAgents))
  describeSituations({
    [`the calls of ${name} in a tool are counted and priced`]: async (agent) => {
      const ended = await runLead(agent, () => ask(createResearcher(3)), { price });
      expect(ended).toEqual({ end: "succeeded", usage: usageOf(5) });
    },

    [`${name} in a tool is held to the budget`]: async (agent) => {
      const researcher = createResearcher(11);
      const ended = await runLead(agent, () => ask(researcher), { budget: { tokens: 3_000 } });
      expect(ended).toEqual({ end: "BudgetExceeded", usage: usageOf(3, 0) });
      expect(researcher.model.calls).toHaveLength(2);
    },
  });

describeSituations({
  "a sub-agent states the price of its own model": async (agent) => {
    const providerOptions = { agentmatic: { price: { inputPerMillion: 10_000, outputPerMillion: 0 } } };
    const researcher = { ...createResearcher(1, { modelId: "large" }), providerOptions };
    const ended = await runLead(agent, () => subAgents.ToolLoopAgent(researcher), { price, budget: { cost: 99 } });
    expect(ended).toEqual({ end: "succeeded", usage: usageOf(3, 14) });
  },

  "a call in prepareStep is counted": async (agent) => {
    const prepareStep = () => subAgents.generateText(createResearcher(1));
    expect(await runLead(agent, () => "ok", {}, { prepareStep })).toEqual({ end: "succeeded", usage: usageOf(4, 0) });
  },

  "a call in prepareStep is held to the budget": {
    except: { durableCall: "Its budget covers its steps and tools, and that of its run covers the rest." },
    async check(agent) {
      const prepareStep = () => subAgents.generateText(createResearcher(11));
      const ended = await runLead(agent, () => "ok", { budget: { tokens: 3_000 } }, { prepareStep });
      // A turn records this call, and so knows that its next prompt would not fit.
      expect(ended).toEqual({ end: "BudgetExceeded", usage: usageOf(agent.way === "turn" ? 2 : 3, 0) });
    },
  },

  "the calls that a tool reports are held to the budget": async (agent) => {
    const execute = async (_input: unknown, options: Wire) => {
      for (;;) await toolContext(options).recordUsage({ model: "other", usage, price });
    };
    expect(await runLead(agent, execute, { price, budget: { cost: 7 } })).toEqual({
      end: "BudgetExceeded",
      usage: usageOf(4),
    });
  },

  "a sub-agent in a finished task is counted once after a crash": async (agent) => {
    const crashOnce = vi.fn().mockImplementationOnce(() => agent.crash());
    const execute = async (_input: unknown, options: Wire) => {
      await toolContext(options).task("research", () => subAgents.generateText(createResearcher(2)));
      crashOnce();
    };
    expect(await runLead(agent, execute, { price })).toEqual({ end: "succeeded", usage: usageOf(4) });
    expect(crashOnce).toHaveBeenCalledTimes(2);
  },
});
