/** Nested agents count towards the run's usage, however they are called and however they end. */
import { expect, test } from "vitest";
import { z } from "zod";
import {
  Agent,
  Command,
  type CompiledGraph,
  createReactAgent,
  createSupervisor,
  MemorySaver,
  MessagesAnnotation,
  START,
  StateGraph,
  type Tool,
  tool,
} from "../../../../../src/mod.ts";
import { checkCrashes, scriptedModel, toolCall } from "../../../../../src/testing/mod.ts";
import { expectWarnings } from "../../../../support/warnings.ts";

expectWarnings("may differ from the call", 'task "release" may differ');

const userInput = { messages: { role: "user", content: "go" } } as const;
const look = tool({ name: "look", description: "Looks", input: z.object({}), execute: () => "seen" });

/** Creates a model that calls the tool `name` for `rounds` turns and then answers. Each turn uses two tokens. */
const modelCalling = (name: string, rounds: number) =>
  scriptedModel(({ turn }) => (turn < rounds ? toolCall(name, { task: "work" }) : "done"), {
    usage: { inputTokens: 1, outputTokens: 1 },
  });

const wrapInGraph = (agent: Pick<CompiledGraph, "plan">) =>
  new StateGraph(MessagesAnnotation)
    .addNode("a", agent as never)
    .addEdge(START, "a")
    .compile({ name: "w" });

const helper = (execute: Tool["execute"], overrides = {}) =>
  tool({ name: "transfer_to_w", description: "Helps", input: z.object({}), execute: execute as never, ...overrides });

type Model = ReturnType<typeof modelCalling>;
const worker = (llm: Model, overrides = {}) => createReactAgent({ name: "w", llm, tools: [look], ...overrides });

/** In each team, the worker's model is called twice per task. */
const teams: Record<string, (llm: Model) => object> = {
  "a member wrapped in a custom graph": (llm) => ({ agents: [wrapInGraph(worker(llm))] }),
  "a member that fails": (llm) => ({ agents: [worker(llm, { system: failsAtThirdTurn })] }),
  "an agent invoked through the async context": (llm) => ({
    tools: [helper(async () => (await new Agent(worker(llm)).invoke("go")).text)],
  }),
  "an agent with a larger budget, inside a task of a tool with policies": (llm) => ({
    tools: [
      helper(
        (_input, { task }) =>
          task("ask", async () => void (await worker(llm).invoke(userInput, { budget: { tokens: 99 } }))),
        {
          timeoutMs: 60_000,
        },
      ),
    ],
  }),
};

function failsAtThirdTurn({ messages }: { messages: readonly unknown[] }): string {
  if (messages.length > 3) throw new Error("broken");
  return "Work.";
}

test.each(Object.keys(teams))("usage and budget count %s", async (name) => {
  const runTeam = async (budget: object, leadOptions = {}) => {
    const [llm, inner] = [modelCalling("transfer_to_w", 3), modelCalling("look", name.includes("fails") ? 9 : 1)];
    const team = teams[name]!(inner);
    const options = { name: "lead", llm, ...leadOptions, ...team };
    const lead = "agents" in team ? createSupervisor(options as never) : createReactAgent(options);
    const end = await lead.invoke(userInput, budget).then(
      ({ usage }) => usage.calls,
      ({ code }) => code,
    );
    return [end, llm.calls.length + inner.calls.length];
  };
  expect(await runTeam({})).toEqual([10, 10]);
  // The budget runs out between the two turns of the second task.
  expect(await runTeam({ budget: { tokens: 10 } })).toEqual(["BudgetExceeded", 5]);
  expect(await runTeam({}, { budget: { tokens: 10 } })).toEqual(["BudgetExceeded", 5]);
});

test("counts the members of a wrapped supervisor once, even if the supervisor then fails", async () => {
  for (const [overrides, calls] of [
    [{}, 6],
    [{ maxSteps: 2 }, 5],
  ] as const) {
    const agents = [worker(modelCalling("look", 1))];
    const middle = createSupervisor({ name: "middle", llm: modelCalling("transfer_to_w", 1), agents, ...overrides });
    const lead = createSupervisor({
      name: "lead",
      llm: modelCalling("transfer_to_w", 1),
      agents: [wrapInGraph(middle)],
    });
    expect((await lead.invoke(userInput)).usage.calls).toBe(calls);
  }
});

test("counts each call of a wrapped stateful agent once", async () => {
  const llm = scriptedModel(() => "done");
  const agents = [wrapInGraph(worker(llm, { checkpointer: true }))];
  const lead = createSupervisor({
    name: "lead",
    llm: modelCalling("transfer_to_w", 3),
    agents,
    checkpointer: new MemorySaver(),
  });
  expect((await lead.invoke(userInput, { threadId: "t" })).usage.calls).toBe(4 + llm.calls.length);
});

test("a run that resumes a nested interrupt counts only the usage after it", async () => {
  const tools = [{ ...look, approval: true }];
  const agents = [wrapInGraph(worker(modelCalling("look", 1), { tools }))];
  const lead = createSupervisor({
    name: "lead",
    llm: modelCalling("transfer_to_w", 1),
    agents,
    checkpointer: new MemorySaver(),
  });
  await lead.invoke(userInput, { threadId: "t" });
  expect((await lead.invoke(new Command({ resume: true }), { threadId: "t" })).usage.calls).toBe(2);
});

const failingWorker = () => worker(modelCalling("look", 9), { system: failsAtThirdTurn });

test.each([{}, { replay: "named" }] as const)(
  "keeps the usage of a wrapped agent that resumes after a crash, with %o",
  async (options) => {
    // The member fails on its third turn, so it is unfinished at every crash point.
    const team = () => ({ llm: modelCalling("transfer_to_w", 1), agents: [wrapInGraph(failingWorker())] });
    const report = await checkCrashes({
      graph: () => createSupervisor({ name: "lead", ...team(), ...options }),
      input: userInput,
    });
    expect(report.values).toMatchObject({ usage: { calls: 4 } });
  },
);

test.each<[string, Tool["execute"], number]>([
  ["a subgraph", (_input, { invoke }) => invoke(failingWorker(), userInput), 2],
  ["a task", (_input, { invoke, task }) => task("ask", () => invoke(failingWorker(), userInput)), 2],
  [
    "one of two subgraphs",
    (_input, { invoke }) =>
      Promise.all([invoke(worker(modelCalling("look", 1)), userInput), invoke(failingWorker(), userInput)]),
    4,
  ],
])("named replay counts the agent in the replayed failure of %s once", async (_, ask, nestedCalls) => {
  let answeredCount = 0;
  const helps = helper(
    async (input, context) => {
      await Promise.resolve(ask(input, context)).catch(() => undefined);
      await context.task("report", () => undefined);
      context.interrupt("Try again?");
      if (++answeredCount === 1) throw new Error("outage");
      return "helped";
    },
    { retryPolicy: { maxAttempts: 2, initialInterval: 1, logWarning: false, retryOn: () => true } },
  );
  const llm = modelCalling("transfer_to_w", 1);
  const lead = createReactAgent({
    name: "lead",
    llm,
    tools: [helps],
    checkpointer: new MemorySaver(),
    replay: "named",
  });
  await lead.invoke(userInput, { threadId: "t" });
  const { usage } = await lead.invoke(new Command({ resume: true }), { threadId: "t" });
  expect(usage).toMatchObject({ calls: 1, total: { calls: 2 + nestedCalls } });
});

test("a larger budget continues a sub-agent although its tool has run a task in finally", async () => {
  const inner = worker(modelCalling("look", 3));
  const helps = helper(
    async (_input, { invoke, task }) => {
      await invoke(inner, userInput).finally(() => task("release", () => undefined));
      return "helped";
    },
    { timeoutMs: 60_000 },
  );
  const llm = modelCalling("transfer_to_w", 1);
  const lead = createReactAgent({ name: "lead", llm, tools: [helps], checkpointer: new MemorySaver() });
  await expect(lead.invoke(userInput, { threadId: "t", budget: { tokens: 5 } })).rejects.toMatchObject({
    code: "BudgetExceeded",
  });
  const { messages } = await lead.invoke(null, { threadId: "t", budget: { tokens: 1_000 } });
  expect(JSON.stringify(messages)).toContain("helped");
});
