import { readFileSync } from "node:fs";
import { describe, expect, it, vi } from "vitest";
import {
  Annotation,
  Command,
  END,
  MemorySaver,
  type NodeRunContext,
  type ProgressContext,
  START,
  StateGraph,
  workflow,
} from "../../../../src/mod.ts";
import { loadProgress, readProgress } from "../../../../src/storage/checkpoint/format/stored-progress.ts";
import { collect } from "../../../support/collect.ts";
import { inApp } from "../../../support/in-app.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";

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
    const data = new Uint8Array(readFileSync(new URL("../../../fixtures/stored-progress.bin", import.meta.url)));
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
    expect(readProgress([write], "another run")).toBeUndefined();
  });

  it("reaches a watcher that joins after a woken run has reported it", async () => {
    const [reported, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const job = workflow("job", async (_: number, ctx) => {
      await pauseBriefly(ctx);
      await ctx.task("work", () => {
        ctx.progress("halfway");
        reported.resolve();
        return released.promise;
      });
    });
    const run = await (await inApp({ job })).graphs.job.submit(0);
    await reported.promise;
    let last: unknown;
    for await (const { progress, status } of run.watch()) {
      if (progress === "halfway") released.resolve();
      last = status;
    }
    expect(last).toBe("succeeded");
  });

  it("streams without a store", async () => {
    expect(await reported(build().compile().stream({ value: 1 }, { streamMode: "custom" }))).toEqual([1]);
  });
});

describe("a large value of ctx.progress", () => {
  const large = "x".repeat(250_000);

  /** Returns a store, and a function that counts the large values which it has been sent. */
  function watchStore(): [MemorySaver, () => number] {
    const saver = new MemorySaver();
    const spies = [vi.spyOn(saver, "putWrites"), vi.spyOn(saver, "commit")];
    const sent = () => spies.flatMap(({ mock }) => mock.calls.flat(2) as { writes?: { data: Uint8Array }[] }[]);
    return [
      saver,
      () =>
        sent()
          .flatMap((request) => request?.writes ?? [])
          .filter(({ data }) => data.length > large.length).length,
    ];
  }

  it("is stored once while it stays the same, through a workflow's tasks and pauses", async () => {
    const job = workflow("job", async (_: number, ctx) => {
      for (let round = 0; round < 3; round++) {
        for (const n of [1, 2]) await ctx.task("step", () => ctx.progress({ large }) ?? n);
        ctx.interrupt(`go on after ${round}?`);
      }
      ctx.progress({ large, done: true });
    });
    const [saver, countStored] = watchStore();
    const { graphs } = await inApp({ job }, saver);
    await graphs.job.invoke(0, { threadId: "t", runId: "r" });
    for (let round = 0; round < 3; round++) {
      expect((await graphs.job.run("r").get()).progress).toEqual({ large });
      expect(countStored()).toBe(1);
      await graphs.job.invoke(resume, { threadId: "t" });
    }
    expect((await graphs.job.run("r").get()).progress).toEqual({ large, done: true });
    expect(countStored()).toBe(2);
  });

  it("is not repeated by a graph's supersteps, and outlasts a restart and the pruning of its checkpoint", async () => {
    const blocked = Promise.withResolvers<void>();
    let isFirstProcess = true;
    const graph = new StateGraph({ count: Annotation<number> })
      .addNode("step", async ({ count }, ctx) => {
        if (count === 0) ctx.progress(large);
        if (count === 10 && isFirstProcess) await new Promise(() => blocked.resolve());
        return { count: count + 1 };
      })
      .addEdge(START, "step")
      .addConditionalEdges("step", ({ count }) => (count < 20 ? "step" : END))
      .compile({ name: "graph" });
    const [saver, countStored] = watchStore();
    const first = await inApp({ graph }, saver);
    const run = await first.graphs.graph.submit({ count: 0 }, { threadId: "t" });
    await blocked.promise;
    expect((await run.get()).progress).toBe(large);
    expect(countStored()).toBe(1);
    await first.close({ drainMs: 0 });
    isFirstProcess = false;
    const continued = (await inApp({ graph }, saver)).graphs.graph.run(run.id);
    await continued.result();
    await saver.prune({ threadId: "t" });
    expect((await continued.get()).progress).toBe(large);
    expect(countStored()).toBe(2);
  });

  it("is serialized once for its event and its write", async () => {
    const job = workflow("job", async (_: number, ctx) => {
      ctx.progress({ large });
      await ctx.task("step", () => 1);
    });
    const { graphs } = await inApp({ job });
    using stringify = vi.spyOn(JSON, "stringify");
    expect(await reported(graphs.job.stream(0, config))).toEqual([{ large }]);
    expect(stringify.mock.results.filter(({ value }) => value?.length > large.length)).toHaveLength(1);
  });

  it.each([270_000, 20_000_000])("is dropped with one line in the run's log at %i bytes", async (size) => {
    const job = workflow("job", async (_: number, ctx) => {
      ctx.progress("small");
      for (const letter of "ab") await ctx.task("step", () => ctx.progress(letter.repeat(size)));
      return "done";
    });
    const app = await inApp({ job });
    const run = await app.graphs.job.submit(0);
    await run.result();
    expect(await run.get()).toMatchObject({ output: "done", progress: "small" });
    expect((await app.runs.getLog({ runId: run.id })).lines).toMatchObject([
      { level: "warn", message: expect.stringContaining("ctx.progress") },
    ]);
  });

  it("is read as release 0.8 has stored it", async () => {
    const read = (taskId: string, file: string) => {
      const data = new Uint8Array(readFileSync(new URL(`../../../fixtures/large-progress/${file}`, import.meta.url)));
      return { checkpoint: { checkpointId: file }, writes: [{ taskId, data }] } as never;
    };
    const load = async (id: string) => (id === "c1" ? read("__progress_value__", "value.bin") : undefined);
    expect(await loadProgress(read("__progress__", "report.bin"), "r", load)).toMatchObject({
      value: "x".repeat(5_000),
      position: [1, 3],
    });
  });
});
