import type { ModelMessage } from "ai";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { registerBeforeDeployment } from "../../../../src/cluster/worker/register-graphs-in-catalog.ts";
import type { Plan } from "../../../../src/engine/graph/execution-plan.ts";
import { LocalRunner } from "../../../../src/engine/local/local-runner.ts";
import {
  Agent,
  type AgentChannels,
  type AgentToolContext,
  Command,
  CompiledGraph,
  createReactAgent,
  createRetrievalAgent,
  createSupervisor,
  keywordRetriever,
  MemorySaver,
  tool,
} from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { toIdempotencyUuid } from "../../../../src/run/derived-ids/idempotency-uuid.ts";
import type { SupervisedGraph } from "../../../../src/sdk/agent/supervisor/sub-agents.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";

const thread = { threadId: "Łukasz" };
const Customer = z.object({ id: z.string(), language: z.string().default("pl") });

function shop(execute: (context: AgentToolContext<z.infer<typeof Customer>>) => unknown = () => "paid") {
  const pay = tool({
    name: "pay",
    description: "Pays",
    input: z.object({}),
    approval: true,
    execute: (_input, context: Parameters<typeof execute>[0]) => execute(context),
  });
  return Agent.builder("shop")
    .context(Customer)
    .llm(scriptedModel([toolCall("pay", {}), '{"sum":5}']))
    .system((_state, { context }) => context.language.toUpperCase())
    .tools([pay])
    .output(z.object({ sum: z.number() }));
}

test("a tool gets the validated context, a signal and a UUID after its approval", async () => {
  const seen = vi.fn();
  const agent = shop(async ({ context, waitForSignal, idempotencyKey, idempotencyUuid }) =>
    seen(context, await waitForSignal("bank"), idempotencyUuid === toIdempotencyUuid(idempotencyKey)),
  )
    .checkpoint(new MemorySaver())
    .build();
  // @ts-expect-error The ID must be a string.
  await expect(agent.invoke("Pay", { ...thread, context: { id: 1 } })).rejects.toThrow("context.id");
  const messages: ModelMessage[] = [{ role: "user", content: "Pay" }];
  const { approvals = [] } = await agent.invoke({ messages }, { ...thread, context: { id: "c" } });
  expect(approvals.map(({ tool }) => tool)).toEqual(["pay"]);
  expect((await agent.getState(thread))?.approvals).toEqual(approvals);
  await agent.signal(thread.threadId, "bank", 7);
  await agent.invoke(new Command({ resume: { [approvals[0]!.id]: true } }), thread);
  expect(seen.mock.calls).toEqual([[{ id: "c", language: "pl" }, 7, true]]);
});

test("the idempotency UUID is the start of the key's SHA-256, with version and variant bits", () => {
  expect(toIdempotencyUuid("abc")).toBe("ba7816bf-8f01-4fea-8141-40de5dae2223");
});

test("an agent used as a tool pauses its caller and returns its output", async () => {
  const agent = Agent.builder("lead")
    .llm(scriptedModel([toolCall("shop", { task: "Pay" }), "Done"]))
    .tools([shop().build().asTool({ description: "Pays" })])
    .checkpoint(new MemorySaver())
    .build();
  expect((await agent.invoke("Go", { ...thread, context: { id: "c" } })).approvals).toHaveLength(1);
  const { messages } = await agent.invoke(new Command({ resume: true }), thread);
  expect(messages[2]?.content).toMatchObject([{ output: { type: "json", value: { sum: 5 } } }]);
});

async function deploy({ plan }: { plan: Plan } = shop().maxSteps(40).build().graph) {
  const checkpointer = new MemorySaver();
  await registerBeforeDeployment(checkpointer, systemPorts.ids, plan);
  const runner = new LocalRunner({ plan, saver: checkpointer, ports: systemPorts, region: "" });
  return { checkpointer, cluster: { runner: () => runner } };
}

test("a backend calls a deployed agent by name", async () => {
  const options = await deploy();
  await expect(Agent.connect("other", options)).rejects.toMatchObject({ code: "NotFound" });
  type Shop = ReturnType<ReturnType<typeof shop>["build"]>;
  const agent = await Agent.connect<Shop>("shop", options);
  expect(agent.graph.plan.maxSteps).toBe(40);
  await agent.invoke("Pay", { ...thread, context: { id: "c" } });
  expect((await agent.getState(thread))?.approvals).toHaveLength(1);
  expect((await agent.invoke(new Command({ resume: true }), thread)).output?.sum).toBe(5);
});

test("a backend warns once if its system prompt is not the workers'", async () => {
  const { cluster, checkpointer } = await deploy();
  const log = vi.fn();
  for (const builder of [shop(), shop().system("Be rude")]) {
    const agent = builder
      .cluster(cluster)
      .checkpoint(checkpointer)
      .ports({ ...systemPorts, logger: { log } })
      .build();
    for (const id of ["a", "b"]) await agent.invoke("Pay", { threadId: id, context: { id } });
  }
  expect(log.mock.calls).toEqual([["warn", expect.stringContaining("workers in system,")]]);
});

/** The transform fails if it is applied to its own output. */
const Basket = z.object({
  items: z.string().transform((text) => text.split(",")),
  currency: z.string().default("EUR"),
});
const basket = { given: { items: "tea,jam" }, parsed: { items: ["tea", "jam"], currency: "EUR" } };
const delegating = (toolName: string) => scriptedModel([toolCall(toolName, { task: "Pay" }), "Done"]);

const callers: Record<string, (agent: Pick<Agent, "asTool"> & { graph: SupervisedGraph }) => { plan: object }> = {
  "a backend without the schema": ({ graph }) => graph,
  "another agent": (agent) => createReactAgent({ name: "lead", llm: delegating("shop"), tools: [agent.asTool()] }),
  "an agent with the same schema": (agent) =>
    createReactAgent({ name: "lead", llm: delegating("shop"), tools: [agent.asTool()], context: Basket }),
  "a supervisor": ({ graph }) =>
    createSupervisor({ name: "lead", llm: delegating("transfer_to_shop"), agents: [graph] }),
};

test.each(Object.entries(callers))("the context schema applies once when called by %s", async (_name, wrap) => {
  const seen = vi.fn();
  const plan = wrap(
    shop(({ context }) => seen(context))
      .context(Basket)
      .system("Sell")
      .build(),
  ).plan as Plan;
  const agent = await Agent.connect(plan.name, await deploy({ plan }));
  const rejected = await agent.invoke("Pay", { threadId: "bad", context: { items: 1 } }).then(JSON.stringify, String);
  expect(rejected).toContain("context.items");
  await agent.invoke("Pay", { ...thread, context: basket.given });
  expect((await agent.getState(thread))?.approvals).toMatchObject([{ tool: "pay" }]);
  await agent.invoke(new Command({ resume: true }), thread);
  expect(seen.mock.calls).toEqual([[basket.parsed]]);
});

test("a cleanup handler gets the parsed context", async () => {
  const seen = vi.fn();
  const agent = Agent.builder("a")
    .llm(scriptedModel([new Error("down")]))
    .context(Basket)
    .cleanup((_state, _end, { context }) => seen(context))
    .checkpoint(new MemorySaver())
    .build();
  await expect(agent.invoke("Pay", { ...thread, context: basket.given })).rejects.toThrow("down");
  expect(seen.mock.calls).toEqual([[basket.parsed]]);
});

const faq = (system: string) =>
  createRetrievalAgent({
    name: "faq",
    system,
    llm: scriptedModel(["Five days [1]."]),
    retriever: keywordRetriever([{ id: "refunds", text: "Refunds take five days." }]),
  });

test("a backend calls a retrieval agent by name, with the AI SDK's messages", async () => {
  const agent = await Agent.connect<ReturnType<typeof faq>>("faq", await deploy(faq("Help")));
  const image = { type: "image", image: Buffer.from([7]) } as const;
  const messages: ModelMessage[] = [{ role: "user", content: [{ type: "text", text: "Refunds?" }, image] }];
  expect((await agent.graph.invoke({ messages }, thread)).citations).toHaveLength(1);
  expect((await agent.invoke("Refunds?", { threadId: "other" })).text).toBe("Five days [1].");
});

const lead = { name: "lead", llm: scriptedModel(["Done"]) };

test.each<[string, (system: string) => { plan: Plan }]>([
  ["faq", faq],
  ["lead", (system) => createSupervisor({ ...lead, system, agents: [faq("Help")] })],
  ["lead > faq", (system) => createSupervisor({ ...lead, agents: [faq(system)] })],
  ["lead > shop", (system) => createReactAgent({ ...lead, tools: [shop().system(system).build().asTool()] })],
])("a backend warns about %s once its workers have changed", async (path, build) => {
  const { plan } = build("Old");
  const options = await deploy({ plan });
  const log = vi.fn();
  let nowMs = 0;
  const clock = { wallMs: () => Date.now(), monotonicMs: () => nowMs };
  const agent = new Agent(
    new CompiledGraph<AgentChannels>(plan, { ...options, ports: { ...systemPorts, clock, logger: { log } } }),
  );
  await agent.invoke("Hi", { threadId: "before" });
  expect(log).not.toHaveBeenCalled();
  await registerBeforeDeployment(options.checkpointer, systemPorts.ids, build("New").plan);
  nowMs += 60_000;
  await agent.invoke("Hi", { threadId: "after" });
  expect(log.mock.calls).toEqual([["warn", expect.stringContaining(`"${path}" differs from its workers in system,`)]]);
});

test("a supervisor streams text as an Agent", async () => {
  const agent = new Agent(createSupervisor({ ...lead, agents: [faq("Help")] }));
  expect((await collect(agent.streamText("Hi"))).at(-1)?.text).toBe("Done");
});

test("an Agent keeps the output type of the graph that it wraps", async () => {
  const graph = createReactAgent({
    name: "a",
    llm: scriptedModel(['{"sum":5}']),
    output: z.object({ sum: z.number() }),
  });
  expect((await new Agent(graph).invoke("Add")).output?.sum).toBe(5);
});
