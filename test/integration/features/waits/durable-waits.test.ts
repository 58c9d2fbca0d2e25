/** Sleeps, deadlines and signals in one process, on the virtual clock. */

import { describe, expect, expectTypeOf, it, vi } from "vitest";
import { z } from "zod";
import {
  Agent,
  Annotation,
  Command,
  createReactAgent,
  entrypoint,
  MemorySaver,
  type NodeContext,
  START,
  StateGraph,
  type Tool,
  tool,
} from "../../../../src/mod.ts";
import { maxUnconsumedMessages } from "../../../../src/run/store/wait-store-interface.ts";
import { copyThread } from "../../../../src/storage/transfer/mod.ts";
import { checkCrashes, scriptedModel, virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { inApp } from "../../../support/in-app.ts";
import { abandonWaits, untilPause } from "../../../support/runs/until-pause.ts";
import { sampled } from "../../../support/seed.ts";

const hour = 3_600_000;
const thread = { threadId: "t" };

type Branch = (ctx: NodeContext) => unknown;

/** Runs the branches in parallel, and logs what each returns. */
function parallel(...branches: Branch[]) {
  const builder = new StateGraph({
    log: Annotation<unknown[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
  });
  branches.forEach((branch, index) => {
    builder
      .addNode(`n${index}`, async (_, ctx) => ({ log: [(await branch(ctx)) ?? null] }))
      .addEdge(START, `n${index}`);
  });
  return builder;
}

function setup(...branches: Branch[]) {
  const ports = virtualPorts();
  const checkpointer = new MemorySaver();
  const restart = () => parallel(...branches).compile({ checkpointer, ports });
  const graph = restart();
  const logAfter = async (ms: number) => {
    await ports.advance(ms);
    return (await graph.getState(thread))?.values.log;
  };
  const startApp = async (options = {}) =>
    (await inApp({ graph: parallel(...branches).compile() }, checkpointer, ports, options)).graphs.graph;
  return { graph, ports, checkpointer, restart, startApp, logAfter };
}

const nap: Branch = (ctx) => ctx.sleep(hour).then(() => "awake");
const payment: Branch = async (ctx) =>
  (await ctx.waitForSignal("paid", { timeoutMs: hour, schema: z.number() })) ?? "unpaid";
const approval: Branch = (ctx) => ctx.interrupt("ok?", { timeoutMs: hour, onTimeout: "expired", schema: z.string() });

describe("sleep", () => {
  it("keeps invoke pending for days, and leaves no timer behind", async () => {
    const { graph, ports, checkpointer } = setup((ctx) => ctx.sleep(72 * hour).then(() => ctx.ports.clock.wallMs()));
    const wakeMs = ports.clock.wallMs() + 72 * hour;
    expect(await ports.settle(graph.invoke({}, thread), { limitMs: 100 * hour })).toEqual({ log: [wakeMs] });
    await ports.advance(1_000);
    expect(await checkpointer.listDocuments({ prefix: "timer/", limit: 1 })).toEqual([]);
    expect(await ports.runUntilIdle()).toBe(true);
  });

  it("streams the events after the wait", async () => {
    const { graph, ports } = setup(nap);
    expect(await ports.settle(collect(graph.stream({}, thread)))).toEqual([{ n0: { log: ["awake"] } }]);
  });

  it("keeps its wake-up time across a restart and an early resume", async () => {
    const { graph, startApp, logAfter } = setup(nap);
    const { __interrupt__ } = await untilPause(graph, {}, thread);
    await logAfter(hour / 2);
    expect(await untilPause(graph, null, thread)).toMatchObject({ __interrupt__ });
    await abandonWaits(graph);
    await startApp();
    expect(await logAfter(hour / 2 - 100)).toEqual([]);
    expect(await logAfter(200)).toEqual(["awake"]);
  });

  it("continues in the background from one sleep to the next", async () => {
    const { graph, logAfter } = setup(async (ctx) => [await nap(ctx), await nap(ctx)]);
    await untilPause(graph, {}, thread);
    expect(await logAfter(3 * hour)).toEqual([["awake", "awake"]]);
  });

  it("returns the final result to a repeated call", async () => {
    const { graph, ports, restart } = setup(nap);
    const result = await ports.settle(graph.invoke({}, { ...thread, runId: "r" }));
    expect(await restart().invoke({}, { ...thread, runId: "r" })).toEqual(result);
  });

  it("is cancelled by the caller's abort signal", async () => {
    const { graph, ports, logAfter } = setup(nap);
    const abort = new AbortController();
    ports.timers.after(1_000, () => abort.abort());
    await expect(ports.settle(graph.invoke({}, { ...thread, signal: abort.signal }))).rejects.toMatchObject({
      code: "Cancelled",
    });
    expect(await logAfter(2 * hour)).toEqual([]);
    await graph.updateState(thread, { log: ["free"] }, "n0");
  });

  it("makes the thread busy, unless the new run interrupts it", async () => {
    const { graph, logAfter } = setup(nap);
    await untilPause(graph, {}, thread);
    await expect(graph.invoke({}, thread)).rejects.toMatchObject({ code: "ThreadBusy" });
    await expect(graph.updateState(thread, {}, "n0")).rejects.toMatchObject({ code: "ThreadBusy" });
    await logAfter(hour / 2);
    await untilPause(graph, {}, { ...thread, whenBusy: "interrupt" });
    await expect(graph.invoke({}, { ...thread, whenBusy: "reject" })).rejects.toMatchObject({ code: "ThreadBusy" });
    expect(await logAfter(hour - 100)).toEqual([]);
    expect(await logAfter(200)).toEqual(["awake"]);
  });

  it("does not make a copy of the thread busy", async () => {
    const { graph, checkpointer } = setup(nap);
    await untilPause(graph, {}, thread);
    await copyThread(checkpointer, "t", { threadId: "copy" });
    expect(await untilPause(graph, {}, { ...thread, threadId: "copy" })).toHaveProperty("__interrupt__");
  });

  it("is an ordinary timer without a checkpointer", async () => {
    const ports = virtualPorts();
    expect(await ports.settle(parallel(nap).compile({ ports }).invoke({}))).toEqual({ log: ["awake"] });
  });

  it.each([Number.NaN, Number.POSITIVE_INFINITY, new Date(Number.NaN), "1h"])("rejects %s", async (time) => {
    const { graph } = setup((ctx) => ctx.sleep(time as number).catch(({ code }) => code));
    expect(await graph.invoke({}, thread)).toEqual({ log: ["InvalidArgument"] });
  });
});

describe("deadlines", () => {
  it("accepts a resume before the deadline while another branch keeps sleeping", async () => {
    const { startApp, ports } = setup(approval, nap);
    const graph = await startApp();
    await graph.invoke({}, thread);
    expect(await ports.settle(graph.invoke(new Command({ resume: "yes" }), thread))).toEqual({ log: ["yes", "awake"] });
  });

  it("still times out after an invalid resume value", async () => {
    const { startApp, logAfter } = setup(approval, nap);
    const graph = await startApp();
    await graph.invoke({}, thread);
    await expect(graph.invoke(new Command({ resume: 1 }), thread)).rejects.toMatchObject({ code: "InvalidArgument" });
    expect(await logAfter(hour + 100)).toEqual(["expired", "awake"]);
  });

  it("rejects a late resume even if no timer has fired", async () => {
    const { startApp, logAfter } = setup(approval);
    const graph = await startApp({ background: false });
    await graph.invoke({}, thread);
    await logAfter(2 * hour);
    await expect(graph.invoke(new Command({ resume: "yes" }), thread)).rejects.toMatchObject({
      code: "FailedPrecondition",
    });
    expect(await graph.invoke(null, thread)).toEqual({ log: ["expired"] });
  });

  it("fails the run without onTimeout", async () => {
    const { startApp, logAfter, checkpointer } = setup((ctx) => ctx.interrupt("ok?", { timeoutMs: 100 }));
    const graph = await startApp();
    await graph.invoke({}, { ...thread, runId: "r" });
    await logAfter(hour);
    expect((await checkpointer.getRun("r"))?.state.status).toBe("failed");
  });

  it("denies an unanswered tool call, and lets another tool wait", async () => {
    const ports = virtualPorts();
    const done: unknown[] = [];
    const shared = { description: "A tool", input: z.object({}) };
    const pay = tool({
      ...shared,
      name: "pay",
      approval: true,
      approvalTimeoutMs: hour,
      execute: () => done.push("paid"),
    });
    const ask = tool({
      ...shared,
      name: "ask",
      timeoutMs: 1_000,
      execute: async (_, ctx) => done.push(await ctx.waitForSignal("reply")),
    });
    const llm = scriptedModel([
      ["pay", "ask"].map((toolName) => ({ type: "tool-call" as const, toolName, toolCallId: toolName, input: "{}" })),
      "done",
    ]);
    const clerk = new Agent(createReactAgent({ name: "clerk", llm, tools: [pay, ask] }));
    const agent = (await inApp({ clerk }, undefined, ports)).graphs.clerk;
    await agent.invoke("go", thread);
    await ports.advance(2 * hour);
    await agent.graph.signal("t", "reply", "hello");
    await ports.advance(1_000);
    expect(done).toEqual(["hello"]);
    expect((await agent.graph.getState(thread))?.next).toEqual([]);
  });
});

describe("signals", () => {
  it("delivers early signals in order, once each, and skips duplicates and invalid ones", async () => {
    const { graph, ports } = setup(async (ctx) => [await payment(ctx), await payment(ctx), await payment(ctx)]);
    await graph.signal("t", "paid", 1, { idempotencyKey: "a" });
    await graph.signal("t", "other", 9);
    await graph.signal("t", "paid", "not a number");
    await graph.signal("t", "paid", 2);
    expect(await ports.settle(graph.invoke({}, thread))).toEqual({ log: [[1, 2, "unpaid"]] });
    expect(await graph.signal("t", "paid", 1, { idempotencyKey: "a" })).toEqual({ duplicate: true });
  });

  it("gives a signal from another process to only one of two branches", async () => {
    const { graph, ports, restart } = setup(payment, payment);
    ports.timers.after(1_000, () => void restart().signal("t", "paid", 5));
    expect(await ports.settle(graph.invoke({}, thread))).toEqual({ log: [5, "unpaid"] });
  });

  it("keeps a signal that lost to the timeout for the next wait", async () => {
    const { graph, logAfter } = setup(async (ctx) => [await payment(ctx), await payment(ctx)]);
    await untilPause(graph, {}, thread);
    await logAfter(1.5 * hour);
    await graph.signal("t", "paid", 5);
    expect(await logAfter(1_000)).toEqual([["unpaid", 5]]);
  });

  it("wakes the thread if the sender dies just after storing the signal", async () => {
    const { graph, checkpointer, startApp, logAfter } = setup((ctx) => ctx.waitForSignal("paid"));
    await untilPause(graph, {}, thread);
    await abandonWaits(graph);
    await logAfter(1_000);
    const died = Promise.withResolvers<void>();
    const send = checkpointer.waits.send.bind(checkpointer.waits);
    vi.spyOn(checkpointer.waits, "send").mockImplementationOnce((message) =>
      send(message).then(() => new Promise(() => died.resolve())),
    );
    void graph.signal("t", "paid", 5);
    await died.promise;
    await startApp();
    expect(await logAfter(60_000)).toEqual([5]);
    expect(await checkpointer.listDocuments({ prefix: "timer/", limit: 1 })).toEqual([]);
  });

  it("applies the graph's residency rule to a thread that has not started", async () => {
    const send = (checkpointer: MemorySaver) =>
      parallel(payment).compile({ checkpointer, residency: "eu", region: "eu-west-1" }).signal("t", "paid", 1);
    const [inside, outside] = [new MemorySaver({ region: "eu-west-1" }), new MemorySaver({ region: "us-east-1" })];
    await expect(send(outside)).rejects.toMatchObject({ code: "ResidencyViolation" });
    expect((await outside.waits.readMail("t")).messages).toEqual([]);
    await send(inside);
    expect(await inside.getDocument("residency/t")).toBeDefined();
  });

  it("limits the size and number of unconsumed signals", async () => {
    const { graph } = setup(payment);
    await expect(graph.signal("t", "paid", "x".repeat(50_000))).rejects.toMatchObject({ code: "InvalidArgument" });
    await Promise.all(Array.from({ length: maxUnconsumedMessages }, (_, index) => graph.signal("t", "paid", index)));
    await expect(graph.signal("t", "paid")).rejects.toMatchObject({ code: "ResourceExhausted" });
  });
});

it.each(sampled(["sync", "async", "exit"] as const))(
  "survives a crash at every write with %s durability",
  async (durability) => {
    const subgraph = parallel(nap, payment, approval).compile();
    const graph = entrypoint("order", async (_: unknown, ctx) => [
      await ctx.invoke(subgraph, {}),
      await Promise.all([nap(ctx), payment(ctx)]),
      await payment(ctx),
    ]);
    const signals = [1, "invalid", 2].map((payload) => ({ name: "paid", payload }));
    expect(await checkCrashes({ graph, input: {}, signals, durability, ports: virtualPorts })).toMatchObject({
      status: "succeeded",
      values: [{ log: ["awake", 1, "expired"] }, ["awake", 2], "unpaid"],
    });
  },
);

it("does not require waits or a store in the context that a test passes to a tool", () => {
  expectTypeOf<Extract<keyof Parameters<Tool["execute"]>[1], "sleep" | "waitForSignal" | "store">>().toBeNever();
});
