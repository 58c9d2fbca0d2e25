import type { ModelMessage } from "ai";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { LocalRunner } from "../../../src/local/local-runner.ts";
import { Agent, type AgentToolContext, Command, MemorySaver, systemPorts, tool } from "../../../src/mod.ts";
import { toIdempotencyUuid } from "../../../src/run/idempotency-uuid.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import { registerBeforeDeployment } from "../../../src/worker/register-graphs-in-catalog.ts";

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
  expect((await agent.invoke("Go", { ...thread, context: { language: "pl" } })).approvals).toHaveLength(1);
  const { messages } = await agent.invoke(new Command({ resume: true }), thread);
  expect(messages[2]?.content).toMatchObject([{ output: { type: "json", value: { sum: 5 } } }]);
});

async function deploy() {
  const checkpointer = new MemorySaver();
  const { plan } = shop().maxSteps(40).build().graph;
  await registerBeforeDeployment(checkpointer, systemPorts.ids, plan);
  const runner = new LocalRunner({ plan, saver: checkpointer, ports: systemPorts, region: "" });
  return { checkpointer, cluster: { runner: () => runner } };
}

test("a backend calls a deployed agent by name", async () => {
  const options = await deploy();
  await expect(Agent.connect("other", options)).rejects.toMatchObject({ code: "NotFound" });
  await expect(Agent.connect("shop", options)).rejects.toThrow("context schema");
  type Shop = ReturnType<ReturnType<typeof shop>["build"]>;
  const agent = await Agent.connect<Shop>("shop", { ...options, context: Customer });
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
