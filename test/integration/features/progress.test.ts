import { readFileSync } from "node:fs";
import { describe, expect, it, vi } from "vitest";
import {
  Annotation,
  Command,
  MemorySaver,
  type NodeRunContext,
  type ProgressContext,
  START,
  StateGraph,
  workflow,
} from "../../../src/mod.ts";
import { readProgress } from "../../../src/storage/checkpoint/format/stored-progress.ts";
import { collect } from "../../support/collect.ts";
import { invalidField } from "../../support/error-matchers.ts";
import { inApp } from "../../support/in-app.ts";

const config = { threadId: "t", streamMode: "custom" } as const;
const resume = new Command({ resume: true });

async function reported(events: AsyncIterable<unknown>): Promise<unknown[]> {
  return (await collect(events)).map((event) => (event as { value: unknown }).value);
}

describe("ctx.progress in a workflow", () => {
  const define = async (body: (ctx: NodeRunContext & ProgressContext) => Promise<unknown>, options = {}) =>
    (await inApp({ job: workflow({ name: "job", ...options }, (_input: number, ctx) => body(ctx)) })).graphs.job;

  it.each(["sync", "async", "exit"] as const)("emits each report once, with %s durability", async (durability) => {
    const job = await define(async (ctx) => {
      ctx.progress("start");
      let done = 0;
      await Promise.all(
        [1, 2].map((n) => ctx.task({ name: "part", id: `${n}` }, () => n).then(() => ctx.progress(++done))),
      );
      await ctx.task("review", async () => {
        ctx.progress("asking");
        ctx.interrupt("first");
        ctx.progress("answered");
      });
      ctx.progress("asking again");
      ctx.interrupt("second");
      ctx.progress("end");
    });
    expect(await reported(job.stream(0, { ...config, durability, runId: "r" }))).toEqual(["start", 1, 2, "asking"]);
    expect((await job.run("r").get()).progress).toBe("asking");
    expect(await reported(job.stream(resume, config))).toEqual(["answered", "asking again"]);
    expect(await reported(job.stream(resume, config))).toEqual(["end"]);
    expect((await job.run("r").get()).progress).toBe("end");
    expect(await reported(job.stream(0, config))).toEqual(["start", 1, 2, "asking"]);
  });

  it("emits new reports after a replay that made fewer than the first execution", async () => {
    let isFirst = true;
    const job = await define(async (ctx) => {
      for (const n of isFirst ? [1, 2, 3] : []) ctx.progress(n);
      isFirst = false;
      ctx.interrupt("go on?");
      ctx.progress("new");
    });
    await job.invoke(0, { threadId: "t" });
    expect(await reported(job.stream(resume, config))).toEqual(["new"]);
  });

  it("skips what a retry replays, but not the reports of a task that really runs again", async () => {
    const retryPolicy = { maxAttempts: 2, initialInterval: 1, logWarning: false };
    let tries = 0;
    const job = await define(
      async (ctx) => {
        ctx.progress("start");
        await ctx.task("first", () => 1);
        await ctx.task("second", () => {
          ctx.progress(`try ${++tries}`);
          if (tries === 1) throw new Error("flaky");
        });
      },
      { retryPolicy },
    );
    expect(await reported(job.stream(0, config))).toEqual(["start", "try 1", "try 2"]);
  });

  it("adds no request to the store", async () => {
    const countRequests = async (reports: boolean) => {
      const checkpointer = new MemorySaver();
      const spies = (["putWrites", "commit", "putDocument"] as const).map((name) => vi.spyOn(checkpointer, name));
      const body = async (ctx: NodeRunContext & ProgressContext) => {
        for (const n of [1, 2, 3]) await ctx.task("step", () => (reports ? ctx.progress(n) : undefined));
        ctx.interrupt("go on?");
      };
      await workflow({ name: "job", checkpointer }, (_: number, ctx) => body(ctx)).invoke(0, { threadId: "t" });
      return spies.map((spy) => spy.mock.calls.length);
    };
    expect(await countRequests(true)).toEqual(await countRequests(false));
  });
});

describe("ctx.progress", () => {
  const State = Annotation.Root({ value: Annotation<unknown>() });
  const build = () =>
    new StateGraph(State).addNode("report", ({ value }, ctx) => ctx.progress(value)).addEdge(START, "report");

  it("keeps a subgraph's report through later steps, as it was when it was made", async () => {
    const value = { done: 1 };
    const inner = new StateGraph(State)
      .addNode("report", (_state, ctx) => {
        ctx.progress(value);
        value.done++;
      })
      .addEdge(START, "report");
    const outer = new StateGraph(State)
      .addNode("inner", inner.compile())
      .addNode("ask", (_state, ctx) => void ctx.interrupt("go on?"))
      .addEdge(START, "inner")
      .addEdge("inner", "ask")
      .compile();
    const { graph } = (await inApp({ graph: outer })).graphs;
    await graph.invoke({}, { threadId: "t", runId: "r" });
    expect((await graph.run("r").get()).progress).toEqual({ done: 1 });
    await graph.invoke(resume, { threadId: "t" });
    expect(await graph.run("r").get()).toMatchObject({ status: "succeeded", progress: { done: 1 } });
  });

  it("reads the progress that release 0.5 stored", () => {
    const data = new Uint8Array(readFileSync(new URL("../../fixtures/stored-progress.bin", import.meta.url)));
    const write = {
      ns: "",
      checkpointId: "c",
      taskId: "__progress__",
      path: "__progress__",
      kind: "error",
      data,
    } as const;
    const marks = [["task", [2, 1]]];
    expect(readProgress([write], "r")).toEqual({ value: { at: new Date(0) }, position: [1, 3], chainId: "r", marks });
    expect(readProgress([write], "another chain")).toBeUndefined();
  });

  it("streams without a store, and refuses a large value", async () => {
    const graph = build().compile();
    expect(await reported(graph.stream({ value: 1 }, { streamMode: "custom" }))).toEqual([1]);
    await expect(graph.invoke({ value: "x".repeat(5_000) })).rejects.toMatchObject({ cause: invalidField("progress") });
  });
});
