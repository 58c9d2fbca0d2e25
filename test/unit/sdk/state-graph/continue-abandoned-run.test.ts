import { describe, expect, test } from "vitest";
import { Annotation, entrypoint, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { endState } from "../../../../src/testing/conformance/fixtures.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";

const thread = { threadId: "t" };

/** Returns a new process, after the first has died in a node whose child had finished. */
async function abandonRun(status: "failed" | "cancelled") {
  const saver = new MemorySaver();
  let charges = 0;
  const charge = entrypoint("abandoned-charge", () => ++charges);
  const startProcess = async (seed: number) => {
    const ports = virtualPorts({ seed });
    const order = new StateGraph({
      note: Annotation<string>,
      receipt: Annotation<number>,
      context: Annotation<unknown>,
    })
      .addNode("prepare", () => ({}))
      .addNode("pay", async (_state, ctx) => {
        const receipt = await ctx.runChild(charge, 1);
        await sleep(ports.timers, 60_000);
        return { receipt, context: ctx.context };
      })
      .addEdge(START, "prepare")
      .addEdge("prepare", "pay")
      .compile({ name: "abandoned-order" });
    return { ports, order: (await inApp({ order, charge }, saver, ports)).graphs.order };
  };
  const before = await startProcess(1);
  await before.order.submit({}, { ...thread, runId: "r", context: { shop: "a" } });
  // The process stops for good, because nothing advances its clock any further.
  await before.ports.settle(sleep(before.ports.timers, 10_000));
  expect(charges).toBe(1);
  await saver.updateRun("r", endState((await saver.getRun("r"))!, status));
  return await startProcess(2);
}

describe.each(["failed", "cancelled"] as const)("a run that was marked %s after a crash", (status) => {
  test("keeps its children and context", async () => {
    const { ports, order } = await abandonRun(status);
    expect(await ports.settle(order.invoke(null, thread))).toEqual({ receipt: 1, context: { shop: "a" } });
  });

  test("keeps its context after a state update", async () => {
    const { ports, order } = await abandonRun(status);
    await ports.settle(order.updateState(thread, { note: "fixed" }));
    expect(await ports.settle(order.invoke(null, thread))).toMatchObject({ note: "fixed", context: { shop: "a" } });
  });
});

test("with only a checkpointer, an abandoned fork keeps its context after a state update", async () => {
  const checkpointer = new MemorySaver();
  const startProcess = (seed: number) => {
    const ports = virtualPorts({ seed });
    const graph = new StateGraph({ note: Annotation<string>, context: Annotation<unknown> })
      .addNode("prepare", () => ({}))
      .addNode("pay", (_state, ctx) => sleep(ports.timers, 60_000).then(() => ({ context: ctx.context })))
      .addEdge(START, "prepare")
      .addEdge("prepare", "pay")
      .compile({ checkpointer, ports });
    return { ports, graph };
  };
  const before = startProcess(1);
  await before.ports.settle(before.graph.invoke({}, { ...thread, context: { shop: "a" } }));
  const history = [];
  for await (const state of before.graph.getStateHistory(thread)) history.push(state);
  const { config } = history.find(({ next }) => next[0] === "prepare")!;
  void before.graph.invoke(null, { ...config, runId: "fork", context: { shop: "b" } });
  await before.ports.advance(10_000);
  await checkpointer.updateRun("fork", endState((await checkpointer.getRun("fork"))!, "cancelled"));
  const { ports, graph } = startProcess(2);
  await ports.settle(graph.updateState(thread, { note: "fixed" }));
  expect(await ports.settle(graph.invoke(null, thread))).toEqual({ note: "fixed", context: { shop: "b" } });
});
