/** The stored lines of `ctx.log`. `test/integration/data/run-log.test.ts` covers each saver, and retention. */
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { Agent, Annotation, Command, MemorySaver, START, StateGraph, tool, workflow } from "../../../../src/mod.ts";
import type { RunLog } from "../../../../src/run/api/run-log-api.ts";
import { isLogWrite } from "../../../../src/storage/checkpoint/format/stored-log-lines.ts";
import { limited } from "../../../../src/storage/savers.ts";
import { scriptedModel, toolCall, virtualPorts } from "../../../../src/testing/mod.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";

const summarize = ({ lines }: RunLog) => lines.map(({ task, attempt, message }) => `${task} ${attempt}: ${message}`);
const never = () => new Promise<never>(() => {});

test("a quick run makes no further request for its lines", async () => {
  const saver = new MemorySaver();
  const job = workflow("job", async (isTalking: boolean, ctx) => {
    const say = () => isTalking && ctx.log.info("hello");
    say();
    await ctx.task("work", say);
    say();
  });
  const { graphs, runs } = await inApp({ job }, saver);
  const spies = (["putWrites", "commit", "commits", "get"] as const).map((method) => vi.spyOn(saver, method));
  const countRequests = async (isTalking: boolean) => {
    for (const spy of spies) spy.mockClear();
    await graphs.job.invoke(isTalking, { threadId: `${isTalking}`, runId: `${isTalking}` });
    return spies.map(({ mock }) => mock.calls.length);
  };
  expect(await countRequests(true)).toEqual(await countRequests(false));
  expect(summarize(await runs.getLog({ runId: "true" }))).toEqual(["job 1: hello", "work 1: hello", "job 1: hello"]);
  expect(await runs.getLog({ runId: "false" })).toEqual({ lines: [], dropped: 0, cursor: 0, hasEnded: true });
});

test("stores a slow task's lines after two seconds, and those of a cancellation with the run's end", async () => {
  const ports = virtualPorts();
  const job = workflow({ name: "job", cleanup: (_input, _info, ctx) => ctx.log.info("cleaned up") }, (_: number, ctx) =>
    ctx.task("slow", () => {
      ports.timers.after(5_000, () => ctx.log.info("still busy"));
      ctx.signal.addEventListener("abort", () => ctx.log.warn("stopping"));
      return never();
    }),
  );
  const { graphs, runs } = await inApp({ job }, undefined, ports);
  const run = await ports.settle(graphs.job.submit(0, { runId: "r" }));
  await ports.advance(6_500);
  expect((await runs.getLog({ runId: "r" })).lines).toEqual([]);
  const followed = await ports.settle(runs.getLog({ runId: "r", follow: true }));
  expect(followed).toMatchObject({ lines: [{ message: "still busy" }], hasEnded: false });
  await ports.settle(run.cancel());
  await ports.settle(run.result().catch(() => {}));
  const rest = await runs.getLog({ runId: "r", after: followed.cursor, follow: true });
  expect(rest).toMatchObject({ lines: [{ message: "stopping" }, { message: "cleaned up" }], hasEnded: true });
});

test("has one log across pauses, rounds, failed attempts and a retry of the run", async () => {
  const ports = virtualPorts();
  const retryPolicy = { maxAttempts: 2, initialInterval: 5_000, pause: true, logWarning: false };
  let calls = 0;
  const job = workflow("job", async (round: number, ctx) => {
    ctx.log.info(`round ${round}`);
    await ctx.sleep(1_000, { id: "rest" });
    if (round === 1) return ctx.continueAsNew(2);
    return await ctx.task({ name: "send", retryPolicy }, () => {
      ctx.log.warn(`call ${++calls}`);
      if (calls < 3) throw new Error("outage");
    });
  });
  const { graphs, runs } = await inApp({ job }, undefined, ports);
  const run = await ports.settle(graphs.job.submit(1, { runId: "r" }));
  await expect(ports.settle(run.result())).rejects.toThrow("outage");
  expect((await runs.getLog({ runId: "r" })).hasEnded).toBe(true);
  await ports.settle(run.retry());
  await ports.settle(run.result());
  const log = await runs.getLog({ runId: "r" });
  expect(summarize(log)).toEqual([
    "job 1: round 1",
    "job 1: round 2",
    "send 1: call 1",
    "send 2: call 2",
    "send 1: call 3",
  ]);
  const { tasks } = await runs.listTasks({ runId: "r" });
  expect(log.lines.filter(({ logKey }) => logKey === tasks[0]!.logKey)).toHaveLength(3);
});

test("a run that waited behind another has only its own lines", async () => {
  const ports = virtualPorts();
  const job = workflow("job", async (name: string, ctx) => {
    ctx.log.info(`${name} starts`);
    await ctx.sleep(1_000, { id: "rest" });
    ctx.log.info(`${name} ends`);
  });
  const { graphs, runs } = await inApp({ job }, undefined, ports);
  const submit = (runId: string) => graphs.job.submit(runId, { threadId: "t", runId, whenBusy: "hold" });
  await ports.settle(submit("a"));
  await ports.advance(10);
  await ports.settle((await ports.settle(submit("b"))).result());
  for (const runId of ["a", "b"])
    expect(summarize(await runs.getLog({ runId }))).toEqual([`job 1: ${runId} starts`, `job 1: ${runId} ends`]);
});

test("the worker that takes over a run repeats only the lines of the unfinished task", async () => {
  const saver = new MemorySaver();
  const define = (work: () => unknown) =>
    workflow("job", async (_: number, ctx) => {
      ctx.log.info("start");
      await ctx.task("work", () => {
        ctx.log.info("working");
        return work();
      });
      ctx.log.info("end");
    });
  const first = await inApp({ job: define(never) }, saver);
  await first.graphs.job.submit(0, { runId: "r" });
  await first.runs.getLog({ runId: "r", follow: true });
  await first.close({ drainMs: 0 });
  const { graphs, runs } = await inApp({ job: define(() => 1) }, saver);
  await graphs.job.run("r").result();
  expect(summarize(await runs.getLog({ runId: "r" }))).toEqual([
    "job 1: start",
    "work 1: working",
    "work 1: working",
    "job 1: end",
  ]);
});

test.each(["sync", "async", "exit"] as const)(
  "has the lines of subgraphs and tools with %s durability",
  async (durability) => {
    const lookUp = tool({
      name: "lookUp",
      description: "Looks up.",
      input: z.object({}),
      execute: (_, ctx) => ctx.log.info("in a tool"),
    });
    const agent = Agent.builder("helper")
      .llm(scriptedModel([toolCall("lookUp", {}), "Done"]))
      .tools([lookUp])
      .build();
    const graph = new StateGraph({ text: Annotation<string>() })
      .addNode("first", (_, ctx) => ctx.log.info("in a node"))
      .addNode("second", async () => ({ text: (await agent.invoke("Go")).text }))
      .addEdge(START, "first")
      .addEdge("first", "second")
      .compile({ name: "graph" });
    const { graphs, runs } = await inApp({ graph });
    await graphs.graph.invoke({}, { threadId: "t", runId: "r", durability });
    expect((await runs.getLog({ runId: "r" })).lines.map(({ message }) => message)).toEqual(["in a node", "in a tool"]);
  },
);

test("shortens long lines, and takes any fields", async () => {
  const cycle: Record<string, unknown> = {};
  cycle.self = cycle;
  const failure = Object.assign(new Error("refused"), { toJSON: () => ({ authorization: "Bearer secret" }) });
  const job = workflow("job", (_: number, ctx) => {
    ctx.log.info("m".repeat(5_000), { text: "f".repeat(5_000) });
    ctx.log.error("mixed", { failure, size: 1n, tags: new Set(["a"]) });
    ctx.log.error("thrown", failure);
    ctx.log.warn("cycle", cycle);
  });
  const { graphs, runs } = await inApp({ job });
  await graphs.job.invoke(0, { threadId: "t", runId: "r" });
  const { lines } = await runs.getLog({ runId: "r" });
  expect(lines[0]!.message).toBe(`${"m".repeat(2_000)}…`);
  expect(lines.map(({ fields }) => fields)).toEqual([
    `{"text":"${"f".repeat(1_991)}…`,
    { failure: "Error: refused", size: "1", tags: ["a"] },
    { error: "Error: refused" },
    expect.stringContaining("could not be serialized"),
  ]);
  await expect(runs.getLog({ runId: "r", after: -1 })).rejects.toEqual(invalidField("after"));
});

test("counts the lines of a burst, and those that the store refuses, without failing the run", async () => {
  const job = workflow("job", async (_: number, ctx) => {
    for (let line = 0; line < 2_500; line++) ctx.log.info("burst");
    await ctx.task("first", () => 1);
    await ctx.task("second", () => ctx.log.info("x".repeat(1_900)));
    ctx.log.info("end");
  });
  const { graphs, runs } = await inApp({ job }, limited(new MemorySaver(), { maxValueBytes: 1_500 }));
  await graphs.job.invoke(0, { threadId: "t", runId: "r" });
  expect(await runs.getLog({ runId: "r" })).toMatchObject({ lines: { length: 999 }, dropped: 1_503, cursor: 2_502 });
});

test("a pruned run starts its log again, and a fork gets no lines", async () => {
  const saver = new MemorySaver();
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("first", (_, ctx) => {
      ctx.log.info("one");
      ctx.log.info("two");
      ctx.interrupt("First?");
    })
    .addNode("second", (_, ctx) => ctx.log.info(ctx.interrupt<string>("Second?")))
    .addEdge(START, "first")
    .addEdge("first", "second")
    .compile({ name: "graph" });
  const { graphs, runs } = await inApp({ graph }, saver);
  await graphs.graph.invoke({}, { threadId: "t", runId: "r" });
  await runs.fork({ threadId: "t", newThreadId: "copy" });
  const countLines = async (threadId: string) => (await saver.get(threadId, ""))!.writes.filter(isLogWrite).length;
  expect([await countLines("t"), await countLines("copy")]).toEqual([2, 0]);
  await graphs.graph.invoke(new Command({ resume: "yes" }), { threadId: "t" });
  await saver.prune({ threadId: "t" });
  await graphs.graph.invoke(new Command({ resume: "three" }), { threadId: "t" });
  expect(await runs.getLog({ runId: "r", after: 2 })).toMatchObject({ lines: [{ message: "three" }], cursor: 1 });
});
