/** New input for a thread whose run waits for children, in virtual time. */

import { describe, expect, test } from "vitest";
import { z } from "zod";
import { Annotation, Command, entrypoint, type InvokeConfig, START, StateGraph } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { listChannel, TestCluster } from "../test-cluster.ts";

const childMs = 60_000;
const thread = { threadId: "t" };

async function setUp() {
  const ports = virtualPorts();
  const child = entrypoint("helper", async (name: string, ctx) => {
    if (name === "ask") return ctx.interrupt<string>("sure?");
    await sleep(ports.timers, childMs);
    return "result";
  });
  const state = { name: Annotation<string>(), log: listChannel() };
  const parent = new StateGraph({ state, input: z.object({ name: z.string() }) })
    .addNode("first", ({ name }) => ({ log: [name] }))
    .addNode("second", async ({ name }, ctx) => {
      if (name === "sleep") await ctx.sleep(childMs);
      return name === "ask" || name === "parent" ? { log: [await ctx.runChild(child, name)] } : {};
    })
    .addNode("third", async ({ name }, ctx) => (name === "parent" ? { log: [await ctx.runChild(child, name)] } : {}))
    .addEdge(START, "first")
    .addEdge("first", "second")
    .addEdge("second", "third")
    .compile({ name: "parent" });
  const graph = (await inApp({ parent, child }, undefined, ports)).graphs.parent;
  const call = (input: unknown, config: InvokeConfig = {}) => graph.invoke(input as never, { ...thread, ...config });
  return {
    graph,
    ports,
    invoke: (input: unknown, config?: InvokeConfig) => ports.settle(call(input, config)),
    async runFor(ms: number, name: string, config?: InvokeConfig) {
      call({ name }, config).catch(() => undefined);
      await ports.advance(ms);
    },
  };
}

describe("rollback", () => {
  const rollback = { whenBusy: "rollback" } as const;

  test.each([
    ["in memory", 1_000],
    ["suspended", 30_000],
    ["woken", childMs + 2_000],
    ["suspended again", childMs + 30_000],
  ])("undoes all steps of a parent that is %s", async (_state, ms) => {
    const app = await setUp();
    await app.invoke({ name: "before" });
    await app.runFor(ms, "parent");
    expect(await app.invoke({ name: "after" }, rollback)).toMatchObject({ log: ["before", "after"] });
  });

  test("undoes a suspended parent on a cluster, and cancels its child", async () => {
    const builder = new StateGraph({ log: listChannel() })
      .addNode("work", async ({ log }, ctx) => {
        if (log.at(-1) === "parent") await ctx.runChild("family", { log: ["child"] });
        if (log.at(-1) === "child") await ctx.waitForSignal("never");
      })
      .addEdge(START, "work");
    const cluster = new TestCluster(builder.plan({ name: "family" }));
    await cluster.addWorker("w0");
    const runs = new RunsService(cluster.addCoordinator().coordinator);
    for (const runId of ["before", "parent", "after"]) {
      await cluster.settle(runs.submit({ graph: "family", runId, input: { log: [runId] }, ...thread, ...rollback }));
      await cluster.advance(30_000);
    }
    expect((await cluster.settle(runs.wait("after"))).output).toEqual({ log: ["before", "after"] });
    const childRuns = [...cluster.world.store.runs.values()].filter(({ spec }) => spec.parent);
    expect(childRuns.at(-1)?.state.status).toBe("cancelled");
  });

  test("of a rollback does not bring back the first parent's steps", async () => {
    const app = await setUp();
    await app.runFor(30_000, "parent");
    await app.runFor(30_000, "parent", rollback);
    expect(await app.invoke({ name: "after" }, rollback)).toMatchObject({ log: ["after"] });
  });

  test.each(["ask", "sleep"])("keeps the steps of a run that paused to %s", async (name) => {
    const app = await setUp();
    await app.runFor(30_000, name);
    expect(await app.invoke({ name: "after" }, rollback)).toMatchObject({ log: [name, "after"] });
  });

  test.each(["working", "suspended"])("of a %s parent keeps the steps before its last signal", async (state) => {
    const ports = virtualPorts();
    const child = entrypoint("slow", () => sleep(ports.timers, childMs));
    const payments = new StateGraph({ log: listChannel() })
      .addNode("first", async (_state, ctx) => void (await ctx.runChild(child, 1)))
      .addNode("wait", async (_state, ctx) => ({ log: [await ctx.waitForSignal<string>("pay")] }))
      .addNode("work", async (_state, ctx) => {
        await (state === "working" ? sleep(ports.timers, childMs) : ctx.runChild(child, 2));
      })
      .addConditionalEdges(START, ({ log }) => (log.includes("after") ? [] : "first"))
      .addEdge("first", "wait")
      .addEdge("wait", "work")
      .addEdge("work", "wait")
      .compile({ name: "payments" });
    const graph = (await inApp({ payments, child }, undefined, ports)).graphs.payments;
    graph.invoke({ log: ["start"] }, thread).catch(() => undefined);
    for (const payment of ["one", "two"]) {
      await ports.advance(2 * childMs);
      await ports.settle(graph.signal("t", "pay", payment));
    }
    await ports.advance(childMs / 2);
    const result = await ports.settle(graph.invoke({ log: ["after"] }, { ...thread, ...rollback }));
    expect(result).toEqual({ log: ["start", "one", "after"] });
  });

  test("keeps the steps of a parent that was cancelled earlier", async () => {
    const app = await setUp();
    const controller = new AbortController();
    await app.runFor(30_000, "parent", { signal: controller.signal });
    controller.abort();
    await app.ports.advance(1_000);
    expect(await app.invoke({ name: "after" }, rollback)).toMatchObject({ log: ["parent", "after"] });
  });
});

describe("a child's question stays open", () => {
  test("after invalid input", async () => {
    const app = await setUp();
    await app.invoke({ name: "ask" });
    const [question] = (await app.graph.getState(thread))!.tasks.flatMap(({ interrupts }) => interrupts);
    await expect(app.invoke({ name: 7 })).rejects.toMatchObject({ code: "InvalidArgument" });
    await app.ports.advance(30_000);
    expect(await app.invoke(new Command({ resume: { [question!.id]: "yes" } }))).toEqual({
      name: "ask",
      log: ["ask", "yes"],
    });
  });

  test("after input that would overtake a held run", async () => {
    const app = await setUp();
    await app.invoke({ name: "ask" });
    await app.runFor(1_000, "held", { whenBusy: "hold" });
    await expect(app.invoke({ name: "late" }, { whenBusy: "reject" })).rejects.toMatchObject({ code: "ThreadBusy" });
    await app.invoke(new Command({ resume: "yes" }));
    await app.ports.advance(1_000);
    expect((await app.graph.getState(thread))?.values.log).toEqual(["ask", "yes", "held"]);
  });
});
