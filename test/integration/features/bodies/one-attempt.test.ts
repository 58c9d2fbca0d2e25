/** A task with `maxAttempts: 1` runs at most once, unless someone asks for another attempt. */

import { readFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import {
  Agent,
  Annotation,
  Command,
  MemorySaver,
  type NodeRunContext,
  START,
  StateGraph,
  tool,
  workflow,
} from "../../../../src/mod.ts";
import type { TaskWrites } from "../../../../src/storage/checkpoint/saver.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { bundled } from "../../../support/bundle.ts";
import { inApp } from "../../../support/in-app.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import { run, start } from "../../../support/process.ts";
import { sampled } from "../../../support/seed.ts";
import { Site } from "../../../support/simulation/site.ts";
import { until, waitUntilStable } from "../../../support/wait.ts";
import type { OneAttemptOptions } from "../one-attempt-child.ts";

const once = { name: "publish", retryPolicy: { maxAttempts: 1 } };
const unknown = { details: { reason: "outcome-unknown" } };
const never = () => new Promise<never>(() => undefined);
const define = (body: (ctx: NodeRunContext) => Promise<unknown>) => workflow("job", (_: number, ctx) => body(ctx));

const file = bundled("test/integration/features/one-attempt-child.ts");
const retried = ["failed outcome-unknown", "published", "result url"];

test.for(
  sampled<[OneAttemptOptions, string[]]>(
    [
      [{ policyIn: "task", catches: true }, ["result outcome-unknown"]],
      [{ policyIn: "taskDefaults" }, retried],
      [{ policyIn: "task", durability: "async" }, retried],
      [{ policyIn: "task", durability: "exit" }, retried],
      [{ policyIn: "task", durability: "exit", isInSubgraph: true }, retried],
    ],
    3,
  ),
)("a kill leaves the task to a retry, with %j", async ([options, expected]) => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-one-attempt-"));
  onTestFinished(() => rm(folder, { recursive: true, force: true }));
  const argsOf = (isFirst: boolean) => [
    "--no-warnings",
    file,
    join(folder, "store.db"),
    JSON.stringify({ ...options, isFirst }),
  ];
  const first = await start(process.execPath, argsOf(true));
  await first.line(/published/);
  await first.kill();
  expect((await run(process.execPath, argsOf(false))).output.trim().split("\n")).toEqual(expected);
});

describe.each(["sync", "async", "exit"] as const)("with %s durability", (durability) => {
  test("a stored pause inside the task is no crash", async () => {
    const publish = vi.fn(() => "url");
    const job = define((ctx) =>
      ctx.task(once, async () => {
        await pauseBriefly(ctx);
        ctx.interrupt("Publish?");
        return publish();
      }),
    );
    const saver = new MemorySaver();
    const first = await inApp({ job }, saver);
    await first.graphs.job.invoke(0, { threadId: "t", durability });
    await first.close();
    const { graphs } = await inApp({ job }, saver);
    expect(await graphs.job.invoke(new Command({ resume: true }), { threadId: "t", durability })).toBe("url");
    expect(publish).toHaveBeenCalledOnce();
  });

  test("parallel tasks, subgraphs and later steps keep their results", async () => {
    const list = Annotation<number[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
    const inner = workflow("inner", (n: number, ctx) =>
      Promise.all([n, n + 1].map((each) => ctx.task(once, () => each))),
    );
    const graph = new StateGraph({ list })
      .addNode("step", async ({ list: { length } }, ctx) => ({
        list: [...(await inner.invoke(length, ctx)), await ctx.task(once, () => length + 2)],
      }))
      .addEdge(START, "step")
      .addConditionalEdges("step", (state) => (state.list.length < 9 ? "step" : "__end__"))
      .compile({ checkpointer: new MemorySaver() });
    const expected = { list: [0, 1, 2, 3, 4, 5, 6, 7, 8] };
    expect(await graph.invoke({}, { threadId: "t", durability })).toEqual(expected);
    expect((await graph.getState({ threadId: "t" }))!.values).toEqual(expected);
  });
});

describe("a shutdown", () => {
  const twoSteps = new StateGraph({ n: Annotation<number> })
    .addNode("a", () => ({ n: 1 }))
    .addNode("b", () => ({ n: 2 }))
    .addEdge(START, "a")
    .addEdge("a", "b")
    .compile();

  test("waits for the task, also if that goes on to run a subgraph", async () => {
    const gate = Promise.withResolvers<void>();
    const publish = vi.fn(() => gate.promise);
    const job = define(async (ctx) => {
      await ctx.task(once, () => publish().then(() => ctx.invoke(twoSteps, {})));
      return await ctx.task("report", () => "reported");
    });
    const saver = new MemorySaver();
    const first = await inApp({ job }, saver);
    const { id } = await first.graphs.job.submit(0);
    await until(() => publish.mock.calls.length, { what: "the task" });
    const closed = first.close();
    await waitUntilStable(() => 0);
    gate.resolve();
    await closed;
    expect(await (await inApp({ job }, saver)).graphs.job.run(id).result()).toBe("reported");
    expect(publish).toHaveBeenCalledOnce();
  });

  test("leaves the outcome unknown after drainMs, which no enclosing policy retries", async () => {
    const publish = vi.fn(never);
    const retryPolicy = { retryOn: () => true, initialInterval: 1 };
    const job = define((ctx) => ctx.task({ name: "outer", retryPolicy }, () => ctx.task(once, publish)));
    const saver = new MemorySaver();
    const first = await inApp({ job }, saver);
    const { id } = await first.graphs.job.submit(0);
    await until(() => publish.mock.calls.length, { what: "the task" });
    await first.close({ drainMs: 0 });
    await expect((await inApp({ job }, saver)).graphs.job.run(id).result()).rejects.toMatchObject(unknown);
    expect(publish).toHaveBeenCalledOnce();
  });
});

describe("a retry of the run", () => {
  async function submit(job: ReturnType<typeof define>) {
    return await (await inApp({ job })).graphs.job.submit(0);
  }

  test.each([
    ["thrown", () => Promise.reject(new Error("refused"))],
    ["timed out", never],
  ])("starts a task that has %s", async (what, fail) => {
    const publish = vi.fn(async () => "url").mockImplementationOnce(fail);
    const timeout = () => (what === "timed out" && publish.mock.calls.length === 0 ? 200 : 60_000);
    const handle = await submit(define((ctx) => ctx.task({ ...once, timeout: timeout() }, publish)));
    await expect(handle.result()).rejects.toThrow();
    await handle.retry();
    expect(await handle.result()).toBe("url");
  });

  test("reports a task that a cancellation has cut off, before a second one starts it", async () => {
    const publish = vi.fn(async () => "url").mockImplementationOnce(never);
    const handle = await submit(define((ctx) => ctx.task(once, publish)));
    await until(() => publish.mock.calls.length, { what: "the task" });
    await handle.cancel();
    await expect(handle.result()).rejects.toThrow();
    await handle.retry();
    await expect(handle.result()).rejects.toMatchObject(unknown);
    await handle.retry();
    expect(await handle.result()).toBe("url");
  });

  test("from the task starts it after its unknown outcome was caught", async () => {
    const publish = vi.fn(async () => "url").mockImplementationOnce(never);
    const job = define((ctx) =>
      ctx.task(once, publish).catch(() => ctx.task("alert", () => Promise.reject(new Error("down")))),
    );
    const saver = new MemorySaver();
    const first = await inApp({ job }, saver);
    const { id } = await first.graphs.job.submit(0);
    await until(() => publish.mock.calls.length, { what: "the task" });
    await first.close({ drainMs: 0 });
    const handle = (await inApp({ job }, saver)).graphs.job.run(id);
    await expect(handle.result()).rejects.toThrow("down");
    const from = { name: "publish" };
    await handle.retry({ from, confirm: (await handle.previewRetry({ from })).confirm });
    expect(await handle.result()).toBe("url");
  });
});

test.each([{}, { retryPolicy: { retryOn: () => true, initialInterval: 1 } }])(
  "an unknown outcome in a tool with %j fails the run instead of reaching the model",
  async (options) => {
    const publish = vi.fn(async () => "url").mockImplementationOnce(never);
    const post = tool({
      name: "post",
      description: "Publishes the post.",
      input: z.object({}),
      execute: (_, ctx) => ctx.task(once, publish),
      ...options,
    });
    const model = scriptedModel([toolCall("post", {}), "Published."]);
    const agent = Agent.builder("agent").llm(model).tools([post]).build();
    const saver = new MemorySaver();
    const first = await inApp({ agent }, saver);
    const { id } = await first.graphs.agent.submit("Publish it.");
    await until(() => publish.mock.calls.length, { what: "the task" });
    await first.close({ drainMs: 0 });
    const handle = (await inApp({ agent }, saver)).graphs.agent.run(id);
    await expect(handle.result()).rejects.toMatchObject(unknown);
    expect(publish).toHaveBeenCalledOnce();
    await handle.retry();
    await handle.result();
    expect(publish).toHaveBeenCalledTimes(2);
  },
);

describe("an enclosing policy", () => {
  const outer = { name: "outer", retryPolicy: { initialInterval: 1, logWarning: false } };
  const invoke = async (job: ReturnType<typeof define>) =>
    (await inApp({ job })).graphs.job.invoke(0, { threadId: "t" });

  test("repeats a task that has thrown", async () => {
    const publish = vi.fn(async () => "url").mockRejectedValueOnce(new Error("refused"));
    expect(await invoke(define((ctx) => ctx.task(outer, () => ctx.task(once, publish))))).toBe("url");
  });

  test.each([
    ["it", {}, { timeout: 200 }],
    ["its caller", { timeout: 200 }, {}],
  ])("does not repeat a task after %s has timed out", async (_who, outerTimeout, ownTimeout) => {
    const publish = vi.fn(never);
    const job = define((ctx) =>
      ctx.task({ ...outer, ...outerTimeout }, () => ctx.task({ ...once, ...ownTimeout }, publish)),
    );
    await expect(invoke(job)).rejects.toMatchObject(unknown);
    expect(publish.mock.calls.length).toBeLessThan(2);
  });

  test("that pauses does not repeat it, even if its caller has replaced the error", async () => {
    const publish = vi.fn(never);
    const retryPolicy = { maxAttempts: 2, initialInterval: 1_000, jitter: false, pause: true };
    const job = define((ctx) =>
      ctx.task({ ...outer, retryPolicy }, () =>
        ctx.task({ ...once, timeout: 200 }, publish).catch((cause) => Promise.reject(new Error("failed", { cause }))),
      ),
    );
    await expect(invoke(job)).rejects.toThrow("failed");
    expect(publish.mock.calls.length).toBeLessThan(2);
  });

  test("does not repeat it in a child run", async () => {
    const publish = vi.fn(({ signal }: NodeRunContext) => new Promise((end) => signal.addEventListener("abort", end)));
    const child = workflow("child", (_: number, ctx) => ctx.task({ ...once, timeout: 200 }, () => publish(ctx)));
    const job = workflow("job", (_: number, ctx) => ctx.task(outer, () => ctx.runChild(child, 0)));
    const { graphs } = await inApp({ job, child });
    await expect(graphs.job.invoke(0, { threadId: "t" })).rejects.toMatchObject({ code: "Timeout", ...unknown });
    expect(publish.mock.calls.length).toBeLessThan(2);
  });

  test.each(["child", "middle"])(
    "leaves it to a retry of the run, even if the %s has replaced the error",
    async (who) => {
      const site = new Site();
      const publish = vi.fn(never);
      const replaceIn = (name: string) => (error: unknown) =>
        Promise.reject(name === who ? new Error("failed") : error);
      const child = workflow("child", (_: number, ctx) =>
        ctx.task({ ...once, timeout: 200 }, publish).catch(replaceIn("child")),
      );
      const middle = workflow("middle", (_: number, ctx) => ctx.runChild(child, 0).catch(replaceIn("middle")));
      await site.deploy({ flow: define((ctx) => ctx.task(outer, () => ctx.runChild(middle, 0))), middle, child });
      await site.submit("r");
      await expect(site.ports.settle(site.run("r").result())).rejects.toThrow("failed");
      expect(publish).toHaveBeenCalledOnce();
      await site.act(site.run("r").retry());
      await expect(site.ports.settle(site.run("r").result())).rejects.toThrow("failed");
      expect(publish).toHaveBeenCalledTimes(2);
    },
  );
});

test("only such a task costs another write", async () => {
  const countWrites = async (options: object) => {
    const checkpointer = new MemorySaver();
    const putWrites = vi.spyOn(checkpointer, "putWrites");
    const taskDefaults = { retryPolicy: { maxAttempts: 5 } };
    const job = workflow({ name: "job", checkpointer, taskDefaults }, (_: number, ctx) =>
      ctx.task({ name: "publish", ...options }, () => 1),
    );
    await job.invoke(0, { threadId: "t" });
    return putWrites.mock.calls.length;
  };
  const usual = await countWrites({});
  expect([await countWrites({ retryPolicy: [] }), await countWrites(once)]).toEqual([usual, usual + 1]);
});

test("reads the start that release 0.8 has stored", async () => {
  const data = new Uint8Array(readFileSync(new URL("../../../fixtures/started-task.bin", import.meta.url)));
  const saver = new MemorySaver();
  const putWrites = saver.putWrites.bind(saver);
  const replace = (write: TaskWrites) => (write.taskId.endsWith("~retry") ? { ...write, data } : write);
  vi.spyOn(saver, "putWrites").mockImplementation((requests) =>
    putWrites(requests.map((request) => ({ ...request, writes: request.writes.map(replace) }))),
  );
  const publish = vi.fn(never);
  const job = define((ctx) => ctx.task(once, publish));
  const first = await inApp({ job }, saver);
  const { id } = await first.graphs.job.submit(0);
  await until(() => publish.mock.calls.length, { what: "the task" });
  await first.close({ drainMs: 0 });
  await expect((await inApp({ job }, saver)).graphs.job.run(id).result()).rejects.toMatchObject(unknown);
});

describe("in a subgraph without a checkpointer", () => {
  const unkept = (body: (ctx: NodeRunContext) => Promise<unknown>) =>
    new StateGraph({ out: Annotation<unknown>() })
      .addNode("publish", async (_, ctx) => ({ out: await body(ctx) }))
      .addEdge(START, "publish")
      .compile({ name: "unkept", checkpointer: false });

  test.each(["during", "after"])("a takeover %s the task leaves it to a retry", async (when) => {
    const publish = vi.fn(() => (when === "during" && publish.mock.calls.length === 1 ? never() : "url"));
    const inner = unkept((ctx) =>
      ctx.task(once, publish).then((url) => (publish.mock.calls.length > 1 ? url : never())),
    );
    const job = define((ctx) => ctx.invoke(inner, {}));
    const saver = new MemorySaver();
    const first = await inApp({ job }, saver);
    const { id } = await first.graphs.job.submit(0);
    await until(() => publish.mock.calls.length === 1, { what: "the task" });
    await first.close({ drainMs: 0 });

    const taken = (await inApp({ job }, saver)).graphs.job.run(id);
    await expect(taken.result()).rejects.toMatchObject(unknown);
    expect(publish).toHaveBeenCalledTimes(1);
    await taken.retry();
    expect(await taken.result()).toEqual({ out: "url" });
  });

  test("pauses do not repeat the task, and each call of the subgraph has its own attempt", async () => {
    const publish = vi.fn();
    const inner = unkept(async (ctx) => [
      await ctx.task(once, publish).catch(() => "unknown"),
      await pauseBriefly(ctx),
    ]);
    const job = define(async (ctx) => [await ctx.invoke(inner, {}), await ctx.invoke(inner, {})]);
    await (await inApp({ job })).graphs.job.invoke(0, { threadId: "t" });
    expect(publish).toHaveBeenCalledTimes(2);
  });
});
