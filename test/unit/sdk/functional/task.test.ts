import { describe, expect, test } from "vitest";
import {
  Annotation,
  Command,
  entrypoint,
  getConfig,
  InMemoryCache,
  interrupt,
  MemorySaver,
  START,
  StateGraph,
  task,
} from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith, invalidBecause, invalidField, mentioning } from "../../../support/error-matchers.ts";
import { replayable } from "../../../support/seed.ts";

const thread = { threadId: "t" };

describe("a task", () => {
  test("does not run again when its node is retried, with or without a saver", async () => {
    for (const checkpointer of [undefined, new MemorySaver()]) {
      const runs: string[] = [];
      const work = task("work", async (name: string) => {
        runs.push(name);
        return { name, list: [name] };
      });
      let attempts = 0;
      const graph = entrypoint(
        {
          name: "g",
          retryPolicy: { initialInterval: 1, maxAttempts: 3 },
          ...(checkpointer ? { checkpointer } : {}),
        },
        async () => {
          const [a, b] = await Promise.all([work("a"), work("b")]);
          if (++attempts < 3) throw new Error("again");
          return [a.name, b.name, await work("c")];
        },
      );
      expect(await graph.invoke(1, thread)).toEqual(["a", "b", { name: "c", list: ["c"] }]);
      expect(runs).toEqual(["a", "b", "c"]);
    }
  });

  test("accepts any serializable arguments and result", async () => {
    const echo = task("echo", (...args: unknown[]) => args);
    const graph = entrypoint(
      { name: "g", checkpointer: new MemorySaver() },
      async () => await echo(undefined, new Date(1), 2n),
    );
    expect(await graph.invoke(1, thread)).toEqual([undefined, new Date(1), 2n]);
  });

  test("works in the nodes of any graph", async () => {
    const runs: number[] = [];
    const count = task("count", async (n: number) => {
      runs.push(n);
      return n + 1;
    });
    const graph = new StateGraph({ n: Annotation<number>() })
      .addNode("a", async ({ n }, ctx) => ({ n: (await count(n)) + ctx.interrupt<number>("how many?") }))
      .addEdge(START, "a")
      .compile({ checkpointer: new MemorySaver() });
    await graph.invoke({ n: 1 }, thread);
    expect(await graph.invoke(new Command({ resume: 5 }), thread)).toEqual({ n: 7 });
    expect(runs).toEqual([1]);
  });

  test("stores the results of nested tasks before it finishes", async () => {
    const runs: string[] = [];
    const inner = task("inner", async (name: string) => {
      runs.push(name);
      return name;
    });
    const outer = task("outer", async () => [await inner("a"), await inner("b")]);
    const graph = entrypoint({ name: "g", checkpointer: new MemorySaver() }, async (_: number, ctx) => {
      const asks = ctx.task("asks", async () => {
        return [await inner("c"), interrupt("?")];
      });
      return await Promise.all([outer(), asks]);
    });
    await graph.invoke(1, thread);
    expect(await graph.invoke(new Command({ resume: "yes" }), thread)).toEqual([
      ["a", "b"],
      ["c", "yes"],
    ]);
    expect(runs.sort()).toEqual(["a", "b", "c"]);
  });

  test("throws its original error to the caller, and is named in the run's error if uncaught", async () => {
    class Broken extends Error {}
    const fails = task("fails", async () => {
      throw new Broken("no");
    });
    const caught = entrypoint("g", async () => await fails().catch((thrown: unknown) => thrown instanceof Broken));
    expect(await caught.invoke(1)).toBe(true);
    await expect(entrypoint("g", () => fails()).invoke(1)).rejects.toMatchObject({
      message: mentioning('"g"', '"fails"'),
      cause: expect.any(Broken),
      code: "NodeFailed",
      details: { node: "g", task: "fails" },
    });
  });

  test("rejects an unserializable result with its path", async () => {
    const bad = task("bad", async () => ({ deep: [{ go: () => 1 }] }));
    const graph = entrypoint({ name: "g", checkpointer: new MemorySaver() }, () => bad());
    await expect(graph.invoke(1, thread)).rejects.toThrow(errorWith("NodeFailed", { task: "bad" }, "deep[0].go"));
  });

  test("fails outside a run", async () => {
    await expect(task("work", async () => 1)()).rejects.toMatchObject({
      code: "Unsupported",
      details: { task: "work" },
    });
  });

  test("fails the run, and causes no unhandled rejection, if it is not awaited", async () => {
    const fails = task("fails", async () => {
      throw new Error("no");
    });
    const graph = entrypoint("g", async () => {
      void fails();
      return 1;
    });
    // vitest fails on unhandled rejections.
    await expect(graph.invoke(1)).rejects.toMatchObject({ code: "NodeFailed", cause: { message: "no" } });
    await new Promise((resolve) => setImmediate(resolve));
  });

  test("rejects invalid options with its name", () => {
    const make = (options: unknown, run: unknown = () => 1) => task(options as never, run as never);
    expect(() => make({})).toThrow(invalidField("task"));
    expect(() => make("t", 5)).toThrow(invalidBecause('task "t"', "not-a-function"));
    expect(() => make("t", async function* () {})).toThrow(invalidBecause('task "t"', "generator"));
    expect(() => make({ name: "t", retry: { maxAttempts: 0 } })).toThrow(
      errorWith("InvalidArgument", { task: "t" }, "retryPolicy.maxAttempts"),
    );
    expect(() => make({ name: "t", timeout: 0 })).toThrow(errorWith("InvalidArgument", { task: "t" }, "timeout"));
    expect(() => make({ name: "t", cachePolicy: { ttl: -1 } })).toThrow(
      errorWith("InvalidArgument", { task: "t" }, "cachePolicy.ttl"),
    );
  });
});

describe("task policies", () => {
  test("retries with retryPolicy or its LangGraph.js alias, retry", async () => {
    const ports = virtualPorts();
    for (const name of ["retry", "retryPolicy"]) {
      let attempts = 0;
      const work = task({ name: "work", [name]: { maxAttempts: 3 } } as { name: string }, async () => {
        if (++attempts < 3) throw new Error("later");
        return attempts;
      });
      expect(await ports.settle(entrypoint({ name: "g", ports }, () => work()).invoke(1))).toBe(3);
    }
  });

  test("a timeout names the task and aborts its signal", async () => {
    const ports = virtualPorts();
    let aborted = false;
    const hangs = task({ name: "hangs", timeout: 1_000 }, () => {
      getConfig().signal.addEventListener("abort", () => {
        aborted = true;
      });
      return new Promise(() => {});
    });
    const graph = entrypoint({ name: "g", ports }, () => hangs());
    await expect(ports.settle(graph.invoke(1))).rejects.toMatchObject({
      code: "Timeout",
      details: { node: "g", task: "hangs" },
    });
    expect(aborted).toBe(true);
  });

  test("caches by the arguments, or by keyFunc", async () => {
    const runs: string[] = [];
    const cached = (cachePolicy: object | boolean) =>
      task({ name: "look", cachePolicy: cachePolicy as never }, async (city: string, _day?: number) => {
        runs.push(city);
        return `sunny in ${city}`;
      });
    const graph = (look: ReturnType<typeof cached>) =>
      entrypoint({ name: "g", cache: new InMemoryCache() }, async (cities: string[]) => {
        const all: string[] = [];
        for (const city of cities) all.push(await look(city, all.length));
        return all;
      });
    const plain = graph(cached(true));
    expect(await plain.invoke(["Rome", "Rome"])).toEqual(["sunny in Rome", "sunny in Rome"]);
    expect(runs).toEqual(["Rome", "Rome"]);
    await plain.invoke(["Rome", "Rome"]);
    expect(runs).toEqual(["Rome", "Rome"]);
    runs.length = 0;
    const keyed = graph(cached({ keyFunc: ([city]: readonly unknown[]) => String(city) }));
    await keyed.invoke(["Rome", "Oslo", "Rome"]);
    expect(runs).toEqual(["Rome", "Oslo"]);
  });
});

describe("streaming", () => {
  const say = task("say", async (word: string) => word.toUpperCase());
  const graph = () =>
    entrypoint({ name: "g", checkpointer: new MemorySaver() }, async (word: string, ctx) => {
      ctx.stream({ at: "start" });
      const upper = await say(word);
      return upper + ctx.interrupt<string>("?");
    });

  test("emits each task's result and marks replayed results as cached", async () => {
    const instance = graph();
    expect(await collect(instance.stream("a", thread))).toEqual([
      { say: "A" },
      { __interrupt__: [{ id: expect.any(String), value: "?" }] },
    ]);
    expect(await collect(instance.stream(new Command({ resume: "!" }), thread))).toEqual([
      { say: "A", __metadata__: { cached: true } },
      { g: "A!" },
    ]);
  });

  test("supports several modes at once", async () => {
    const instance = graph();
    await collect(instance.stream("a", thread));
    const modes = ["values", "tasks", "custom"] as const;
    const events = await collect(instance.stream(new Command({ resume: "!" }), { ...thread, streamMode: modes }));
    expect(events).toMatchObject([
      ["tasks", { name: "g", input: "a" }],
      ["custom", { at: "start" }],
      ["tasks", { name: "g", result: { __end__: "A!" } }],
      ["values", "A!"],
    ]);
  });

  test("emits the start, result and error of each task", async () => {
    const fails = task("fails", async () => {
      throw new Error("no");
    });
    const recovering = entrypoint("g", async (word: string) => {
      await fails().catch(() => undefined);
      return await say(word);
    });
    const events = await collect(recovering.stream("b", { streamMode: "tasks" }));
    expect(events).toMatchObject([
      { name: "g", input: "b" },
      { name: "fails", input: [] },
      { name: "fails", error: { message: "no" }, result: {} },
      { name: "say", input: ["b"] },
      { name: "say", result: { __return__: "B" }, error: null },
      { name: "g", result: { __end__: "B" } },
    ]);
  });
});

test("isolates the tasks of 1,000 concurrent runs", async () => {
  await replayable(async (random) => {
    const saver = new MemorySaver();
    const pause = () => new Promise<void>((resolve) => setTimeout(resolve, random() * 5));
    const step = task("step", async (run: number, n: number) => {
      await pause();
      return [run, n] as const;
    });
    const graph = entrypoint({ name: "g", checkpointer: saver }, async (run: number, ctx) => {
      await pause();
      const [a, b] = await Promise.all([step(run, 1), step(run, 2)]);
      await pause();
      const c = await step(run, 3);
      return [ctx.threadId, a, b, c];
    });
    const runs = Array.from({ length: 1_000 }, (_, run) => graph.invoke(run, { threadId: `t${run}` }));
    for (const [run, result] of (await Promise.all(runs)).entries()) {
      expect(result).toEqual([`t${run}`, [run, 1], [run, 2], [run, 3]]);
    }
  });
});
