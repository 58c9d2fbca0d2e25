/** Workers enforce subgraph residency, tenant cache keys and the submitter's tool approvals. Runs in virtual time. */
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { Annotation, createReactAgent, MemorySaver, START, StateGraph, tool } from "../../../src/mod.ts";
import type { SubmitRequest } from "../../../src/run/api/runs-api.ts";
import { Zones } from "../../../src/run/residency/zones.ts";
import { createConversationChannel } from "../../../src/sdk/agent/messages.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import { TestCluster } from "./test-cluster.ts";

const state = { text: Annotation<string>() };
const zones = new Zones({ alps: ["zurich-1", "vienna-1"] });

function serve(cluster: TestCluster, ...options: Parameters<TestCluster["addCoordinator"]>) {
  const { coordinator } = cluster.addCoordinator(...options);
  const runs = new RunsService(coordinator);
  onTestFinished(() => runs.close());
  const run = (request: Partial<SubmitRequest>) =>
    cluster.settle(runs.submit({ graph: cluster.plan.name, ...request }).then(({ runId }) => runs.wait(runId)));
  return { coordinator, runs, run };
}

test.each([
  { rule: "eu", residency: "eu", region: "eu-west-1", allowed: true },
  { rule: "eu", residency: "us", region: "us-east-1", allowed: false },
  { rule: "eu-west-1", residency: "eu", region: "eu-west-1", allowed: false },
  { rule: "alps", residency: "alps", region: "zurich-1", allowed: true, workerZones: zones },
  { rule: "alps", residency: "alps", region: "zurich-1", allowed: true },
])(
  "a $rule subgraph in a $residency run (allowed: $allowed)",
  async ({ rule, residency, region, allowed, workerZones }) => {
    const node = vi.fn(() => ({}));
    const inner = new StateGraph(state).addNode("node", node).addEdge(START, "node").compile({ residency: rule });
    const cluster = new TestCluster(new StateGraph(state).addNode("inner", inner).addEdge(START, "inner").plan());
    const open = () => new MemorySaver({ store: cluster.world.store, region });
    await cluster.addWorker("w0", { region, saver: open(), zones: workerZones ?? new Zones() });
    const { run } = await serve(cluster, { region, saver: open(), zones }).run({ context: { residency } });
    expect(run.error?.code).toBe(allowed ? undefined : "ResidencyViolation");
    expect(node).toHaveBeenCalledTimes(allowed ? 1 : 0);
  },
);

test.each(["node", "subgraph"])("a cached %s result stays within its tenant", async (kind) => {
  const cached = new StateGraph(state)
    .addNode("lookUp", (_, { threadId }) => ({ text: threadId }), { cachePolicy: {} })
    .addEdge(START, "lookUp");
  const outer = new StateGraph(state).addNode("inner", cached.compile()).addEdge(START, "inner");
  const cluster = new TestCluster((kind === "node" ? cached : outer).plan());
  await cluster.addWorker("w0");
  const { run } = serve(cluster);
  const outputOf = async (caller: string, id: number) =>
    (await run({ threadId: `${caller}/${id}`, context: { caller } })).output;
  expect(await outputOf("acme", 1)).toEqual({ text: "acme/1" });
  expect(await outputOf("globex", 1)).toEqual({ text: "globex/1" });
  expect(await outputOf("acme", 2)).toEqual({ text: "acme/1" });
});

test.each([
  { naps: 3, agent: "shop" },
  { naps: 1, agent: "renamed" },
])("a service run keeps its approvals after $naps waits and a move to agent $agent", async ({ naps, agent }) => {
  const execute = vi.fn(() => "paid");
  const release = (name: string, approval: boolean) => {
    const pay = tool({ name: "pay", description: "Pays", input: z.object({}), approval, execute });
    return new StateGraph({ messages: createConversationChannel() })
      .addNode("nap", async (_, ctx) => {
        for (let nap = 0; nap < naps; nap++) await ctx.sleep(20_000);
      })
      .addNode("agent", createReactAgent({ name, llm: scriptedModel([toolCall("pay", {}), "done"]), tools: [pay] }))
      .addEdge(START, "nap")
      .addEdge("nap", "agent")
      .plan({ name: "orders", version: "1" });
  };
  const cluster = new TestCluster(release("shop", true));
  const old = await cluster.addWorker("w0");
  const { coordinator, runs } = serve(cluster);
  runs.startBackgroundJobs();
  const input = { messages: [{ role: "user", content: "pay" }] };
  await cluster.settle(
    runs.submit({ graph: "orders", runId: "r", input }).then(() => runs.wait("r", { until: "pause" })),
  );

  old.proc.kill();
  await cluster.addWorker("w1", { graphs: [release(agent, false)] });
  coordinator.addWorker("w1");
  await cluster.settle(cluster.sim.sleep(200_000), 400_000);

  const { interrupts } = await cluster.settle(runs.wait("r"));
  expect(execute).not.toHaveBeenCalled();
  expect(interrupts).toMatchObject([{ value: { type: "approval" } }]);
});
