/** A subgraph uses its own step limit if it has one, and otherwise the run's. */
import { expect, test } from "vitest";
import { z } from "zod";
import {
  Annotation,
  type CompiledGraph,
  createReactAgent,
  createSupervisor,
  START,
  StateGraph,
  tool,
} from "../../../../src/mod.ts";
import { errorWith, mentioning } from "../../../support/error-matchers.ts";
import { lastToolResults, scripted, toolCallPart } from "./model-helpers.ts";

const question = { messages: { role: "user", content: "go" } } as const;
const look = tool({ name: "look", description: "Looks", input: z.object({}), execute: () => "nothing" });

test("applies an agent's maxSteps both standalone and under a supervisor", async () => {
  for (const [maxSteps, outcome] of [
    [3, "StepLimit"],
    [60, "found"],
  ] as const) {
    // Each model response and each batch of tool calls takes a superstep, 41 in total.
    const llm = scripted([...Array.from({ length: 20 }, (_, turn) => [toolCallPart(`${turn}`, "look", {})]), "found"]);
    const agent = createReactAgent({ name: "seeker", llm, tools: [look], maxSteps });
    const alone = await agent.invoke(question).then(
      ({ messages }) => messages.at(-1)!.content,
      (thrown) => thrown.code,
    );
    const calls = llm.calls.length;
    const lead = scripted([[toolCallPart("c", "transfer_to_seeker", { task: "Seek" })], "Done."]);
    await createSupervisor({ name: "lead", llm: lead, agents: [agent] }).invoke(question);
    expect(llm.calls.length).toBe(2 * calls);
    const [report] = lastToolResults(lead.calls[1]!.prompt);
    if (outcome === "found") expect(alone).toMatchObject([{ text: outcome }]);
    else expect(alone).toBe(outcome);
    expect(JSON.stringify(report!.output)).toEqual(
      outcome === "found" ? mentioning(outcome) : mentioning("maxSteps", maxSteps),
    );
  }
});

test("derives a supervisor's step limit from maxRounds if maxSteps is undefined", () => {
  const agents = [createReactAgent({ name: "seeker", llm: scripted([]), tools: [look] })];
  const options = { name: "lead", llm: scripted([]), agents, maxRounds: 100 };
  expect(createSupervisor({ ...options, maxSteps: undefined as never }).plan.maxSteps).toBe(205);
});

const channels = { left: Annotation<number>() };
type Counter = CompiledGraph<typeof channels>;

/** Creates a graph that runs for `left` supersteps. */
function counter(options: { maxSteps?: number }): Counter {
  return new StateGraph(channels)
    .addNode("count", ({ left }) => ({ left: left - 1 }))
    .addEdge(START, "count")
    .addConditionalEdges("count", ({ left }) => (left > 0 ? "count" : "__end__"))
    .compile({ name: "counter", ...options });
}

function parentGraph(work: () => Promise<{ left: number }>, options: { maxSteps?: number } = {}): Counter {
  return new StateGraph(channels)
    .addNode("call", work)
    .addEdge(START, "call")
    .compile({ name: "around", ...options });
}

test("a subgraph without a limit inherits the run's limit, not its parent graph's", async () => {
  const middle = parentGraph(() => counter({}).invoke({ left: 20 }), { maxSteps: 2 });
  const graph = parentGraph(() => middle.invoke({}));
  expect(await graph.invoke({})).toEqual({ left: 0 });
  await expect(graph.invoke({}, { maxSteps: 19 })).rejects.toThrow(errorWith("StepLimit", { graph: "counter" }, 19));
});

test("a call's maxSteps overrides the graph's", async () => {
  const limited = counter({ maxSteps: 5 });
  expect(await parentGraph(() => limited.invoke({ left: 9 }, { maxSteps: 9 })).invoke({})).toEqual({ left: 0 });
  await expect(parentGraph(() => limited.invoke({ left: 9 })).invoke({})).rejects.toThrow(
    errorWith("StepLimit", { graph: "counter" }, 5),
  );
  await expect(parentGraph(() => limited.invoke({ left: 5 }, { maxSteps: 4 })).invoke({})).rejects.toThrow(
    errorWith("StepLimit", { graph: "counter" }, 4),
  );
});
