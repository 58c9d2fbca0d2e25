import { describe, expect, test } from "vitest";
import { z } from "zod";
import { AgentmaticError, Annotation, StateGraph, tool, workflow } from "../../../../../src/mod.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { abandonWaits } from "../../../../support/runs/until-pause.ts";
import { dayMs, type Program, TestThread } from "../../replay/test-thread.ts";

/** The unit of the times below. A run in memory renews its lease, which makes longer ones slow to simulate. */
const tickMs = 10_000;
const pausing = { initialInterval: tickMs, maxInterval: tickMs, jitter: false, logWarning: false, pause: true };
const quick = { maxAttempts: 3, initialInterval: 1, logWarning: false };

/** Runs a program through all of its pauses, and records when its failing calls are made. */
function setup() {
  const thread = new TestThread();
  const startMs = thread.ports.clock.wallMs();
  const calls: string[] = [];
  const failing =
    (name: string, times = Number.POSITIVE_INFINITY, fields: object = {}) =>
    () => {
      calls.push(`${name}@${Math.round((thread.ports.clock.wallMs() - startMs) / tickMs)}`);
      if (count(name) > times) return name;
      throw Object.assign(new Error("outage"), fields);
    };
  const count = (name: string) => calls.filter((call) => call.startsWith(`${name}@`)).length;
  const finish = (program: Program, options?: Parameters<TestThread["graph"]>[1], input: unknown = "start") => {
    const graph = thread.graph(program, options);
    const result = graph.invoke(input, { threadId: "t" });
    return thread.ports.settle(result, { limitMs: 3 * dayMs }).finally(() => abandonWaits(graph));
  };
  return { thread, calls, failing, count, finish };
}

describe("a retry with pause", () => {
  test("shows as a wait, and keeps its count and due time when the run is resumed early", async () => {
    const { thread, calls, failing, finish } = setup();
    const program: Program = (ctx) => ctx.task({ name: "send", retryPolicy: pausing }, failing("send"));
    await thread.run(program);
    await thread.run(program, null);
    expect(await thread.open()).toMatchObject([{ value: { type: "retry", task: "send", attempt: 1 } }]);
    await expect(finish(program, {}, null)).rejects.toThrow("outage");
    expect(calls).toEqual(["send@0", "send@1", "send@2"]);
  });

  test("starts a new count in a retry of the run", async () => {
    const { failing, count, finish } = setup();
    const program: Program = (ctx) => ctx.task({ name: "send", retryPolicy: pausing }, failing("send", 5));
    await expect(finish(program)).rejects.toThrow("outage");
    expect(await finish(program, {}, null)).toBe("send");
    expect(count("send")).toBe(6);
  });

  test("does not wait for a slow sibling, also inside another task", async () => {
    const { thread, calls, failing, finish } = setup();
    const retryPolicy = pausing;
    await finish((ctx) =>
      Promise.all([
        ctx.task("slow", thread.act, "slow", 10 * tickMs),
        ctx.task({ name: "a", retryPolicy }, failing("a", 2)),
        ctx.task("outer", () => ctx.task({ name: "b", retryPolicy }, failing("b", 2))),
      ]),
    );
    expect(calls.sort()).toEqual(["a@0", "a@1", "a@2", "b@0", "b@1", "b@2"]);
  });

  test("multiplies with the policies around it, and ends", async () => {
    const { failing, count, finish } = setup();
    const program: Program = (ctx) =>
      ctx.task({ name: "outer", retryPolicy: { ...quick, maxAttempts: 2 } }, () =>
        ctx.task({ name: "send", retryPolicy: pausing }, failing("send")),
      );
    await expect(finish(program, { retryPolicy: quick })).rejects.toThrow("outage");
    expect(count("send")).toBe(18);
  });

  test.each([
    ["seconds", () => String(48 * 3_600), ["ask@0", `ask@${(2 * dayMs) / tickMs}`]],
    ["a date", (nowMs: number) => new Date(nowMs + 5 * tickMs).toUTCString(), ["ask@0", "ask@5"]],
    ["more than 31 days", () => String((32 * dayMs) / 1_000), ["ask@0"]],
  ])("follows a Retry-After of %s", async (_, header, expected) => {
    const { thread, calls, failing, finish } = setup();
    const ask = failing("ask", 1, { status: 429, headers: { "retry-after": header(thread.ports.clock.wallMs()) } });
    await finish((ctx) => ctx.task({ name: "ask", retryPolicy: pausing }, ask)).catch(() => {});
    expect(calls).toEqual(expected);
  });

  test("waits in memory without a store", async () => {
    const { thread, calls, failing } = setup();
    const retryPolicy = { ...pausing, initialInterval: 2_000, maxAttempts: Number.POSITIVE_INFINITY };
    const poll = workflow({ name: "poll", ports: thread.ports }, (_: number, ctx) =>
      ctx.task({ name: "poll", retryPolicy }, failing("poll", 4)),
    );
    expect(await thread.ports.settle(poll.invoke(0))).toBe("poll");
    expect(calls).toHaveLength(5);
  });

  test.each([{ pause: true }, { maxAttempts: Number.POSITIVE_INFINITY }])(
    "is only for tasks: %o",
    async (retryPolicy) => {
      const definition = {
        name: "t",
        description: "t",
        input: z.object({}),
        execute: () => 1,
        retryPolicy,
      };
      expect(() => tool(definition)).toThrow("only for a task");
      expect(() => new StateGraph({ a: Annotation<number>() }).addNode("n", () => {}, { retryPolicy })).toThrow(
        "only for a task",
      );
    },
  );
});

describe("a retry that does not set pause", () => {
  const minute = { initialInterval: 60_000, logWarning: false };

  test.each([
    ["pauses a workflow for a minute, whatever the jitter", minute, {}, 1],
    ["pauses for a minute that the error requests", { logWarning: false }, { retryAfterMs: 60_000 }, 1],
    ["stays in memory for less", { ...minute, initialInterval: 59_999 }, {}, 2],
    ["differs from pause: false", { ...minute, pause: false }, {}, 2],
  ])("%s", async (_, retryPolicy, fields, callCount) => {
    const { thread, failing, count } = setup();
    await thread.run((ctx) => ctx.task({ name: "send", retryPolicy }, failing("send", 1, fields)));
    expect(count("send")).toBe(callCount);
    expect(await thread.open()).toHaveLength(2 - callCount);
  });

  test("does not repeat the node of a graph, also inside a workflow", async () => {
    const { failing, count, finish } = setup();
    const graph = new StateGraph({ a: Annotation<number>() })
      .addNode("n", async (_, ctx) => {
        failing("node", 0)();
        await ctx.task({ name: "send", retryPolicy: minute }, failing("send", 1));
      })
      .addEdge("__start__", "n")
      .compile();
    await finish(() => graph.invoke({}));
    expect([count("node"), count("send")]).toEqual([1, 2]);
  });

  test("does not repeat the task that has called it", async () => {
    const { failing, count, finish } = setup();
    await finish((ctx) =>
      ctx.task("charge", async () => {
        failing("charge", 0)();
        await ctx.task({ name: "send", retryPolicy: minute }, failing("send", 1));
      }),
    );
    expect([count("charge"), count("send")]).toEqual([1, 2]);
  });

  test("pauses a workflow that another one has invoked, unless a task has", async () => {
    for (const isInTask of [false, true]) {
      const { thread, failing } = setup();
      const send = workflow("send", (_: number, ctx) =>
        ctx.task({ name: "send", retryPolicy: minute }, failing("send", 1)),
      );
      await thread.run((ctx) => (isInTask ? ctx.task("outer", () => send.invoke(0)) : send.invoke(0)));
      expect(await thread.open()).toHaveLength(isInTask ? 0 : 1);
    }
  });

  test("waits in memory without a store, and in a cleanup handler", async () => {
    const { thread, failing, count, finish } = setup();
    const send = workflow({ name: "send", ports: thread.ports }, (_: number, ctx) =>
      ctx.task({ name: "send", retryPolicy: minute }, failing("send", 1)),
    );
    expect(await thread.ports.settle(send.invoke(0))).toBe("send");
    const failed = finish(failing("body"), {
      cleanup: async (_input, _end, ctx) =>
        void (await ctx.task({ name: "undo", retryPolicy: minute }, failing("undo", 1))),
    });
    await expect(failed).rejects.toThrow("outage");
    expect(count("undo")).toBe(2);
  });
});

test("a long delay that holds its slot gets one warning", async () => {
  const { thread, failing, finish } = setup();
  const retryPolicy = {
    initialInterval: 301_000,
    maxInterval: 301_000,
    jitter: false,
    logWarning: false,
    pause: false,
  };
  await finish((ctx) => ctx.task({ name: "send", retryPolicy }, failing("send", 2)));
  expect(thread.warnings).toEqual(["retry-holds-slot"]);
});

test("ctx.retryAttempt follows the innermost policy", async () => {
  const { failing, finish } = setup();
  const seen: string[] = [];
  const note = (name: string, attempt: number, times: number) => {
    seen.push(name + attempt);
    return failing(name, times)();
  };
  const program: Program = async (ctx) => {
    await ctx.task("plain", () => note("plain", ctx.retryAttempt, 1));
    await ctx.task({ name: "own", retryPolicy: quick }, () =>
      ctx.task("inner", () => note("inner", ctx.retryAttempt, 2)),
    );
    seen.push(`node${ctx.retryAttempt}`);
  };
  await finish(program, { retryPolicy: quick });
  expect(seen).toEqual(["plain1", "plain2", "inner1", "inner2", "inner3", "node2"]);
});

describe("taskDefaults", () => {
  const taskDefaults = { retryPolicy: quick, timeout: 2_000 };

  test("apply once per task, and give way to its own options", async () => {
    const { thread, failing, count, finish } = setup();
    const program: Program = async (ctx) => {
      const settle = (call: Promise<unknown>) => call.catch((error) => error.code);
      await ctx.task("flaky", failing("flaky", 2));
      await settle(ctx.task({ name: "own", retryPolicy: [] }, failing("own")));
      await settle(ctx.task("outer", () => ctx.task("inner", failing("inner")).catch(failing("wrapper"))));
      await settle(
        ctx.task("permanent", () => {
          failing("permanent", 0)();
          throw new AgentmaticError("FailedPrecondition", "no such order");
        }),
      );
      return await settle(ctx.task("slow", thread.act, "slow", 6_000));
    };
    expect(await finish(program, { taskDefaults })).toBe("Timeout");
    expect(["flaky", "own", "inner", "wrapper", "permanent"].map(count)).toEqual([3, 1, 3, 1, 1]);
    expect(thread.effects).toHaveLength(3);
  });

  test.each([
    [{ taskDefaults: { retries: 3 } }, "taskDefaults.retries"],
    [{ taskDefaults: { retryPolicy: { maxAttempts: 0 } } }, "taskDefaults.retryPolicy.maxAttempts"],
    [{ taskDefaults: 3 }, "taskDefaults"],
  ])("refuse %o", (options, mention) => {
    expect(() => new TestThread().graph(() => 1, options as never)).toThrow(errorWith("InvalidArgument", {}, mention));
  });
});

describe("task concurrency", () => {
  const numbers = Array.from({ length: 20 }, (_, number) => number);

  test("limits each name, also while tasks pause for retries", async () => {
    const { thread, failing, finish } = setup();
    let [active, peak] = [0, 0];
    const send = async (number: number) => {
      peak = Math.max(peak, ++active);
      await thread.delay(tickMs / 3);
      active--;
      return failing(`n${number}`, number % 3)();
    };
    const options = { name: "send", id: String, concurrency: 3, retryPolicy: pausing };
    const results = await finish((ctx) => Promise.all(numbers.map((number) => ctx.task(options, send, number))));
    expect(results).toEqual(numbers.map((number) => `n${number}`));
    expect(peak).toBe(3);
  });

  test("starts no further task after a failure that ends the function, and all after one that is caught", async () => {
    const { thread, finish } = setup();
    const send = (number: number) => (number === 1 ? thread.actFlakily("1") : thread.act(`${number}`, 5));
    const start = (ctx: Parameters<Program>[0]) =>
      numbers.map((number) => ctx.task({ name: "send", id: String, concurrency: 3 }, send, number));
    await expect(finish((ctx) => Promise.all(start(ctx)))).rejects.toThrow("outage");
    expect(thread.effects).toEqual(["0", "1", "2"]);
    thread.effects.length = 0;
    await finish((ctx) => Promise.allSettled(start(ctx)), {}, null);
    expect(thread.effects).toHaveLength(18);
  });

  test("cannot deadlock in a recursion", async () => {
    const descend = (ctx: Parameters<Program>[0], depth: number): Promise<number> =>
      ctx.task({ name: "descend", concurrency: 1 }, async () =>
        depth === 0 ? 0 : 1 + (await descend(ctx, depth - 1)),
      );
    expect(await setup().finish((ctx) => descend(ctx, 4))).toBe(4);
  });

  test.each([0, 1.5, "5"])("refuses %o", async (concurrency) => {
    const result = setup().finish((ctx) => ctx.task({ name: "send", concurrency: concurrency as number }, () => 1));
    await expect(result).rejects.toMatchObject({ cause: errorWith("InvalidArgument", {}, "concurrency") });
  });
});

test("a promise instead of a function is explained", async () => {
  const result = setup().finish((ctx) => ctx.task("load", Promise.reject(new Error("unseen")) as never));
  await expect(result).rejects.toMatchObject({ cause: errorWith("InvalidArgument", {}, "already started") });
});
