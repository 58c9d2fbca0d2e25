import { expect, test } from "vitest";
import { z } from "zod";
import {
  Annotation,
  type CleanupHandler,
  Command,
  entrypoint,
  MemorySaver,
  type NodeContext,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { untilPause } from "../../../support/runs/until-pause.ts";

const hour = 3_600_000;
const thread = { threadId: "t" };
const fail = () => Promise.reject(new Error("declined"));
const hang = () => new Promise(() => {});
const nap = (ctx: NodeContext) => ctx.sleep(hour);
const ask = (ctx: NodeContext) => ctx.interrupt("ok?", { schema: z.boolean() });

/** Reserves a seat while `pay` runs in the same superstep. */
function setup(pay: (ctx: NodeContext) => unknown, handler?: CleanupHandler) {
  const ports = virtualPorts();
  const cleaned: string[] = [];
  const release: CleanupHandler<{ seat: string }> = ({ seat }, { reason }, ctx) =>
    ctx.task("release", () => cleaned.push(`${seat} ${reason}`));
  const graph = new StateGraph({ seat: Annotation<string>() })
    .addNode("reserve", () => ({ seat: "4A" }))
    .addNode("pay", async (_, ctx) => void (await pay(ctx)))
    .addEdge(START, "reserve")
    .addEdge(START, "pay")
    .compile({ checkpointer: new MemorySaver(), ports, cleanup: handler ?? release });
  return { graph, ports, cleaned };
}

test.each([
  { pay: fail, config: {}, code: "NodeFailed", reason: "failed" },
  { pay: fail, config: { durability: "exit" as const }, code: "NodeFailed", reason: "failed" },
  { pay: hang, config: { timeout: 100 }, code: "DeadlineExceeded", reason: "timeout" },
  { pay: hang, config: { durability: "async" as const }, code: "Cancelled", reason: "cancelled" },
  { pay: nap, config: {}, code: "Cancelled", reason: "cancelled" },
])("runs once after $code in $pay.name with $config", async ({ pay, config, code, reason }) => {
  const { graph, ports, cleaned } = setup(pay);
  const abort = new AbortController();
  ports.timers.after(5_000, () => abort.abort());
  await expect(ports.settle(graph.invoke({}, { ...thread, ...config, signal: abort.signal }))).rejects.toMatchObject({
    code,
  });
  expect(cleaned).toEqual([`4A ${reason}`]);
  await graph.invoke({}, { ...thread, interruptBefore: "*" });
  expect(cleaned).toHaveLength(1);
});

test("refuses to resume work that it has cleaned up, and runs again if a retry fails too", async () => {
  const { graph, cleaned } = setup(fail);
  await expect(graph.invoke({}, { ...thread, runId: "r" })).rejects.toThrow();
  const refusal = errorWith("FailedPrecondition", { reason: "retry-cleaned-up" }, "afterCleanup", "run r.");
  for (const input of [null, new Command({ goto: "pay" })])
    await expect(graph.invoke(input, thread)).rejects.toEqual(refusal);
  expect(cleaned).toEqual(["4A failed"]);
  await expect(graph.invoke(null, { ...thread, afterCleanup: true })).rejects.toMatchObject({ code: "NodeFailed" });
  expect(cleaned).toEqual(["4A failed", "4A failed"]);
});

test.each([nap, ask])("runs when new input replaces a pause (%#)", async (pay) => {
  const { graph, cleaned } = setup(pay);
  await untilPause(graph, {}, thread);
  await untilPause(graph, { seat: "none" }, { ...thread, whenBusy: "interrupt" });
  expect(cleaned).toEqual(["4A cancelled"]);
});

test("does not run for rejected requests or a success", async () => {
  const { graph, ports, cleaned } = setup(async (ctx) => [ask(ctx), await nap(ctx)]);
  await graph.invoke({}, thread);
  await expect(graph.invoke(new Command({ resume: 1 }), thread)).rejects.toMatchObject({ code: "InvalidArgument" });
  await untilPause(graph, new Command({ resume: true }), thread);
  await expect(graph.invoke({}, thread)).rejects.toMatchObject({ code: "ThreadBusy" });
  await ports.advance(2 * hour);
  await graph.invoke({}, thread);
  expect(cleaned).toEqual([]);
});

test.each([fail, hang])("reports a handler that fails beside the original error (%#)", async (handler) => {
  const { graph, ports } = setup(fail, handler);
  await expect(ports.settle(graph.invoke({}, thread))).rejects.toMatchObject({
    code: "NodeFailed",
    details: { node: "pay", cleanupError: expect.any(String) },
  });
});

test.each([{}, { checkpointer: new MemorySaver() }])("receives an entrypoint's input (%#)", async (options) => {
  const cleaned: string[] = [];
  const graph = entrypoint({ name: "order", ...options, cleanup: (id: string) => cleaned.push(id) }, (_: string) =>
    fail(),
  );
  await expect(graph.invoke("7", thread)).rejects.toThrow();
  expect(cleaned).toEqual(["7"]);
});

test("is rejected in a subgraph, where it would not run", async () => {
  const inner = entrypoint({ name: "inner", cleanup: () => {} }, () => 1);
  const outer = entrypoint("outer", (_: unknown, ctx) => ctx.invoke(inner, {}).catch(({ code }) => code));
  expect(await outer.invoke({})).toBe("Unsupported");
});

test("a handler's parallel branches need no ids", async () => {
  const released: number[] = [];
  const { graph, ports } = setup(fail, (_, __, ctx) => {
    const work = (ms: number) => new Promise<void>((resolve) => void ports.timers.after(ms, resolve));
    const undo = async (order: number) => {
      await ctx.task("release", () => work(30 * (4 - order)));
      await ctx.task("refund", () => work(100).then(() => released.push(order)));
    };
    return Promise.all([1, 2, 3].map(undo));
  });
  const error = await ports.settle(graph.invoke({}, thread)).catch((thrown) => thrown);
  expect([error.code, error.details.cleanupError, released]).toEqual(["NodeFailed", undefined, [3, 2, 1]]);
});
