/** A parent stays in memory, without its slot, while its children are quick. */

import { expect, onTestFinished, test, vi } from "vitest";
import { CompiledGraph, entrypoint, MemorySaver, type NodeRunContext } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { maxChildren } from "../../../../src/run/request/child-options.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";
import { InProcessCluster } from "../in-process-cluster.ts";

const range = (length: number) => Array.from({ length }, (_, index) => index);
const slow = entrypoint("slow", ({ n, ms }: { n: number; ms: number }, ctx) =>
  sleep(ctx.ports.timers, ms, ctx.signal).then(() => n),
);

/** Runs one function at a time, like `p-limit`. */
function createLimiter() {
  let last: Promise<unknown> = Promise.resolve();
  return <T>(run: () => Promise<T>): Promise<T> => {
    const result = last.then(run);
    last = result;
    return result;
  };
}

function startParent(body: (ctx: NodeRunContext) => unknown, options: { timeout?: number } = {}) {
  const ports = virtualPorts();
  const executions = vi.fn((_: unknown, ctx: NodeRunContext) => body(ctx));
  const parent = entrypoint({ name: "parent", ...options }, executions);
  const run = async () => (await inApp({ parent, slow }, undefined, ports)).graphs.parent.invoke({}, { threadId: "t" });
  return { result: ports.settle(run()), executions };
}

test("a limiter that outlives the function works around quick children", async () => {
  const limit = createLimiter();
  const { result, executions } = startParent((ctx) =>
    Promise.all(range(5).map((n) => limit(() => ctx.runChild(slow, { n, ms: 100 })))),
  );
  expect(await result).toEqual(range(5));
  expect(executions).toHaveBeenCalledOnce();
});

test("a loop of quick children executes once", async () => {
  const { result, executions } = startParent(async (ctx) => {
    let sum = 0;
    for (const n of range(100)) sum += await ctx.runChild(slow, { n, ms: 10 });
    return sum;
  });
  expect(await result).toBe(4_950);
  expect(executions).toHaveBeenCalledOnce();
});

test("a node's timeout stops while it waits for a child", async () => {
  const { result } = startParent((ctx) => ctx.runChild(slow, { n: 1, ms: 3_000 }), { timeout: 1_000 });
  expect(await result).toBe(1);
});

test("the calls beyond the limit of children share their errors, so that a large table cannot exhaust the heap", async () => {
  const { result } = startParent(async (ctx) => {
    const calls = range(5 * maxChildren).map((n) => ctx.runChild(slow, { n, ms: 1 }));
    const errors = new Set(await Promise.all(calls.slice(maxChildren).map((call) => call.catch((thrown) => thrown))));
    throw errors.size < 10 ? [...errors][0] : new Error("Each call has its own error");
  });
  await expect(result).rejects.toMatchObject({ cause: { code: "ResourceExhausted" } });
});

test("the requests to the store do not grow with the square of a function's failed calls", async () => {
  const saver = new MemorySaver();
  const putWrites = vi.spyOn(saver, "putWrites");
  const count = 200;
  const parent = entrypoint("parent", (_: unknown, ctx) =>
    Promise.all(range(count).map((n) => ctx.runChild(slow, { n, ms: 1 }, { priority: "high" }))),
  );
  const app = await inApp({ parent, slow }, saver);
  await expect(app.graphs.parent.invoke({}, { threadId: "t" })).rejects.toThrow("priority");
  const named = putWrites.mock.calls.flatMap(([requests]) => requests.flatMap(({ afterWrites = [] }) => afterWrites));
  expect(named.length).toBeLessThan(10 * count);
});

async function deploy(parent: { readonly plan: CompiledGraph["plan"] }, workers: number) {
  const cluster = await InProcessCluster.start([parent.plan, slow.plan], { workers, worker: { slots: 1 } });
  const service = new RunsService(cluster.coordinator);
  onTestFinished(async () => {
    service.close();
    await cluster[Symbol.asyncDispose]();
  });
  const binding = { runner: () => cluster.coordinator };
  return { cluster, graph: new CompiledGraph(parent.plan, { checkpointer: cluster.saver, cluster: binding }) };
}

test("a waiting parent lends its only slot to its children", async () => {
  const executions = vi.fn(async (_: unknown, ctx: NodeRunContext) => [
    await ctx.runChild(slow, { n: 1, ms: 0 }),
    await ctx.runChild(slow, { n: 2, ms: 0 }),
  ]);
  const { graph } = await deploy(entrypoint("parent", executions), 1);
  expect(await graph.invoke({} as never, { threadId: "t" })).toEqual([1, 2]);
  expect(executions).toHaveBeenCalledOnce();
});

test("a draining worker hands an entrypoint off between its tasks", async () => {
  const gate = Promise.withResolvers<void>();
  const ran: string[] = [];
  const steps = entrypoint("steps", async (_: unknown, ctx) => {
    for (const n of range(3))
      await ctx.task("step", async () => {
        ran.push(`${n}@${ctx.attempt}`);
        await gate.promise;
      });
    return "done";
  });
  const { cluster, graph } = await deploy(steps, 2);
  const result = graph.invoke({} as never, { threadId: "t" });
  await until(() => ran.length > 0, { what: "the first task" });
  const drained = cluster.workers.find(({ active }) => active === 1)!.drain(60_000);
  gate.resolve();
  await drained;
  expect(await result).toBe("done");
  expect(ran).toEqual(["0@1", "1@2", "2@2"]);
});
