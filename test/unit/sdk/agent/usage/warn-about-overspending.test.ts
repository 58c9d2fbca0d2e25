import { expect, test } from "vitest";
import { createReactAgent, entrypoint, MemorySaver } from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { scriptedModel } from "../../../../../src/testing/model/scripted-model.ts";

/** Each step is a sleep, or a call of an agent that spends 10 tokens at a cost of 10. */
function setUp(steps: readonly ("call" | "sleep")[]) {
  const llm = scriptedModel(["Done."], { usage: { inputTokens: 5, outputTokens: 5 } });
  const agent = createReactAgent({
    name: "helper",
    llm,
    tools: [],
    price: { inputPerMillion: 1e6, outputPerMillion: 1e6 },
  });
  const warnings: unknown[] = [];
  const log = (level: string, _text: string, fields: unknown) => void (level === "warn" && warnings.push(fields));
  const options = { name: "flow", checkpointer: new MemorySaver(), ports: { ...systemPorts, logger: { log } } };
  const graph = entrypoint(options, async (_: number, context) => {
    for (const step of steps)
      await (step === "sleep"
        ? context.sleep(1)
        : context.invoke(agent, { messages: [{ role: "user", content: "Go" }] }));
  });
  return { graph, llm, warnings };
}

test.each([
  ["budget.tokens", { budget: { tokens: 15 } }],
  ["budget.cost", { budget: { cost: 15 } }],
  ["chainLimits.budget.tokens", { chainLimits: { budget: { tokens: 15 } } }],
])("a run whose agents together exceed %s finishes with one warning", async (field, limits) => {
  const { graph, llm, warnings } = setUp(["call", "call", "call"]);
  await graph.invoke(1, { threadId: "t", ...limits });
  expect(llm.calls).toHaveLength(3);
  expect(warnings).toMatchObject([{ reason: "budget-overspent", field, used: 20, allowed: 15 }]);
});

test.each([
  ["agents that together fit the budget", ["call", "call"], { tokens: 20 }],
  ["a run's only agent, after a wait", ["sleep", "call"], { tokens: 1_000 }],
  ["one agent's last response, whose size nobody can know before", ["call"], { tokens: 5 }],
] as const)("does not warn about %s", async (_what, steps, budget) => {
  const { graph, warnings } = setUp(steps);
  for (const threadId of ["a", "b"]) await graph.invoke(1, { threadId, budget });
  expect(warnings).toEqual([]);
});
