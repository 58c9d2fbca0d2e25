import { expect, test } from "vitest";
import { z } from "zod";
import { agentRevisionOf } from "../../../../src/cluster/worker/execution/agent-revision.ts";
import type { Plan } from "../../../../src/engine/graph/execution-plan.ts";
import { createReactAgent, createSupervisor, tool } from "../../../../src/mod.ts";
import { graphRefOf } from "../../../../src/run/versions/graph-version.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";

const llm = scriptedModel(["Done."]);
const refund = { name: "refund", description: "Refunds", input: z.object({ cents: z.number() }), execute: () => "" };
const createAgent = (changes: object = {}) =>
  createReactAgent({ name: "support", llm, system: "Be brief.", tools: [tool(refund)], ...changes });
const changes = [
  {},
  { system: "Be kind." },
  { system: () => "Be brief." },
  { system: () => "Be kind." },
  { temperature: 0.5 },
  { tools: [tool({ ...refund, description: "Refunds an order" })] },
  { tools: [tool({ ...refund, input: z.object({ cents: z.number().default(0) }) })] },
];

test("a change of prompt, settings or tool definition changes the revision, but not the version", () => {
  const plans = changes.map((change) => createAgent(change).plan as Plan);
  expect(new Set(plans.map(agentRevisionOf)).size).toBe(changes.length);
  expect(new Set(plans.map((plan) => graphRefOf(plan).version)).size).toBe(1);
  expect(agentRevisionOf(createAgent().plan as Plan)).toBe(agentRevisionOf(plans[0]!));
});

test("a supervisor's revision covers its agents", () => {
  const plans = changes.map((change) => createSupervisor({ name: "lead", llm, agents: [createAgent(change)] }).plan);
  expect(new Set((plans as Plan[]).map(agentRevisionOf)).size).toBe(changes.length);
});
