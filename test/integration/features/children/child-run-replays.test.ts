/** A parent runs again whenever it wakes. These are the programs whose results must not depend on that. */
import { beforeEach, describe, expect, test, vi } from "vitest";
import {
  Annotation,
  Command,
  entrypoint,
  getConfig,
  MemorySaver,
  type NodeRunContext,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { isChildThread } from "../../../../src/run/child-ids.ts";
import { checkCrashes, virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";

const [minute, hour] = [60_000, 3_600_000];
const items = [0, 1, 2, 3];
const delay = (ctx: NodeRunContext, ms: number) => sleep(ctx.ports.timers, ms, ctx.signal);
const slow = entrypoint("slow", ({ n, ms }: { n: number; ms: number }, ctx) => delay(ctx, ms).then(() => n));
const retryPolicy = { maxAttempts: 3, logWarning: false };

const log = vi.fn();
const warnings = () => log.mock.calls.filter(([level]) => level === "warn").map(([, , fields]) => fields);
beforeEach(() => void log.mockClear());

/** The app lists `slow`, `stuck`, `racer` and the given children. */
function parentOf(body: (ctx: NodeRunContext) => unknown, options: object = {}, children: object = {}) {
  const ports = Object.assign(virtualPorts(), { logger: { log } });
  const parent = new StateGraph({ result: Annotation<unknown>() })
    .addNode("body", async (_, ctx) => ({ result: await body(ctx) }), options)
    .addEdge(START, "body")
    .compile({ name: "parent" });
  const app = inApp({ parent, slow, stuck, racer, ...children }, undefined, ports);
  return async (input: object = {}) => ports.settle((await app).graphs.parent.invoke(input, { threadId: "t" }));
}

/** Each returns `n` after `ms`. */
const stages = {
  child: (ctx, n, ms, id?) => ctx.runChild(slow, { n, ms }, { id }),
  task: (ctx, n, ms, id?) => ctx.task({ name: "stage", id }, () => delay(ctx, ms).then(() => n)),
  subgraph: (ctx, n, ms, id?) => ctx.invoke(slow, { n, ms }, { id }) as Promise<number>,
  failure: (ctx, n, ms, id?) =>
    ctx
      .task({ name: "stage", id }, () => delay(ctx, ms).then(() => Promise.reject(new Error(String(n)))))
      .catch(({ message }: Error) => Number(message)),
} satisfies Record<string, (ctx: NodeRunContext, n: number, ms: number, id?: string) => Promise<number>>;

/** Runs the stages for each item. The items overtake each other at every stage. */
function pipelines(ctx: NodeRunContext, names: string, unitMs: number): Promise<number[]> {
  return Promise.all(
    items.map(async (item) => {
      let n = item * 100;
      for (const [index, name] of names.split(" ").entries())
        n = await stages[name as keyof typeof stages](
          ctx,
          n + 1,
          (1 + (((4 - item) * (index + 1)) % 5)) * unitMs,
          `${item}.${index}`,
        );
      return n;
    }),
  );
}

test.each([
  "child task task child",
  "task task task child",
  "child task child task",
  "child subgraph task child",
  "subgraph subgraph child task",
  "child failure task child",
])("concurrent pipelines keep their own results: %s", async (names) => {
  for (const unitMs of [10, 3_000])
    expect(await parentOf((ctx) => pipelines(ctx, names, unitMs))()).toEqual({ result: [4, 104, 204, 304] });
});

test.each(["task task", "task task task", "subgraph task subgraph", "task failure task"])(
  "pipelines without children keep their results after a sleep, an interrupt and a retry: %s",
  async (names) => {
    const seen: number[][] = [];
    const body = async (ctx: NodeRunContext) => {
      seen.push(await pipelines(ctx, names, 10));
      await ctx.sleep(hour);
      ctx.interrupt("continue?");
      if (ctx.retryAttempt === 1) throw new Error("down");
    };
    const invoke = parentOf(body, { retryPolicy });
    await invoke();
    await invoke(new Command({ resume: true }));
    expect(seen).toEqual(Array(4).fill(items.map((item) => item * 100 + names.split(" ").length)));
  },
);

test("pipelines without children keep their results after a crash at any write", async () => {
  const graph = entrypoint("parent", (_: unknown, ctx) => pipelines(ctx, "task task", 10));
  expect(await checkCrashes({ graph, input: {}, ports: virtualPorts })).toMatchObject({ values: [2, 102, 202, 302] });
});

test("a race between tasks keeps its winner, although their arguments change", async () => {
  const invoke = parentOf(async (ctx) => {
    const run = (ms: number, _nowMs: number) => delay(ctx, ms).then(() => ms);
    const winner = await Promise.race(
      [20, 10].map((ms) => ctx.task({ name: "run", id: `${ms}` }, run, ms, ctx.ports.clock.wallMs())),
    );
    await ctx.sleep(hour);
    return winner;
  });
  expect(await invoke()).toEqual({ result: 10 });
});

test("a call that follows concurrent results starts even if it is not awaited", async () => {
  const [checkpointer, ports, notify] = [new MemorySaver(), virtualPorts(), vi.fn()];
  const putWrites = checkpointer.putWrites.bind(checkpointer);
  checkpointer.putWrites = (request) => sleep(ports.timers, 5).then(() => putWrites(request));
  const graph = entrypoint({ name: "parent", checkpointer, ports }, async (_: unknown, ctx) => {
    await pipelines(ctx, "task", 10);
    void ctx.task("notify", notify);
  });
  await ports.settle(graph.invoke({}, { threadId: "t" }));
  expect(notify).toHaveBeenCalledOnce();
});

test("each call costs one write, also beside others", async () => {
  const checkpointer = new MemorySaver();
  const putWrites = vi.spyOn(checkpointer, "putWrites");
  const counts = await entrypoint({ name: "count", checkpointer }, async (_: unknown, ctx) => {
    const counts: number[] = [];
    for (const width of [1, 1, 3, 1, 1]) {
      putWrites.mockClear();
      await Promise.all(Array.from({ length: width }, (_, n) => ctx.task("call", String, n)));
      counts.push(putWrites.mock.calls.length);
    }
    return counts;
  }).invoke({}, { threadId: "t" });
  expect(counts).toEqual([1, 1, 3, 1, 1]);
});

test("pipelines keep their results after a crash at any write", async () => {
  const graph = entrypoint("parent", (_: unknown, ctx) =>
    Promise.all(
      [20, 10].map(async (ms) =>
        stages.task(ctx, await stages.task(ctx, await stages.child(ctx, ms, 1), ms, `a${ms}`), 1, `b${ms}`),
      ),
    ),
  );
  expect(await checkCrashes({ graph, input: {}, ports: virtualPorts })).toMatchObject({ values: [20, 10] });
});

test.each([
  { rival: "sleep", childMs: 5_000, winner: 1 },
  { rival: "sleep", childMs: 2 * minute, winner: 2 },
  { rival: "task", childMs: 5_000, winner: 1 },
  { rival: "task", childMs: 2 * minute, winner: 2 },
])("a race between a child of $childMs ms and a $rival keeps its winner", async ({ rival, childMs, winner }) => {
  const winners = new Set<number>();
  const { result } = await parentOf(async (ctx) => {
    const startMs = await ctx.task("start", () => ctx.ports.clock.wallMs());
    const other = rival === "sleep" ? ctx.sleep(minute).then(() => 2) : stages.task(ctx, 2, minute);
    winners.add(await Promise.race([other, stages.child(ctx, 1, childMs)]));
    const elapsedMs = await ctx.task("elapsed", () => ctx.ports.clock.wallMs() - startMs);
    await ctx.sleep(hour);
    return elapsedMs;
  })();
  expect([...winners]).toEqual([winner]);
  expect(result).toBeLessThan(Math.min(childMs, minute) + 10_000);
});

const relay = entrypoint("relay", (n: number, ctx) => stages.child(ctx, n, minute));

test.each<[string, (ctx: NodeRunContext) => Promise<unknown>]>([
  ["child", (ctx) => stages.child(ctx, 1, minute)],
  ["subgraph with a child", (ctx) => ctx.invoke(relay, 1)],
  ["promise derived from a child", (ctx) => stages.child(ctx, 1, minute).then(Number).catch(String)],
  ["promise derived from a subgraph", (ctx) => ctx.invoke(relay, 1).finally(() => undefined)],
  ["task with a child", (ctx) => ctx.task("call", () => stages.child(ctx, 1, minute))],
  [
    "chain of tasks",
    (ctx) => {
      const first = ctx.task("first", () => stages.child(ctx, 1, minute));
      return ctx.task("second", () => delay(ctx, 10).then(() => first));
    },
  ],
])("a task that awaits a %s from outside itself is suspended", async (_, start) => {
  let executions = 0;
  const invoke = parentOf((ctx) => {
    executions++;
    const pending = start(ctx);
    return ctx.task("use", async () => [await pending]);
  });
  expect(await invoke()).toEqual({ result: [1] });
  expect(executions).toBe(2);
});

test("tasks that wait for children keep the order of the tasks that follow them", async () => {
  const pipeline = async (ctx: NodeRunContext, n: number) =>
    stages.task(ctx, await ctx.task("call", () => stages.child(ctx, n, 4 ** (4 - n) * 1_000)), 1, `${n}`);
  expect(await parentOf((ctx) => Promise.all(items.map((n) => pipeline(ctx, n))))()).toEqual({ result: items });
});

const stuck = entrypoint("stuck", (_: unknown, ctx) => ctx.waitForSignal("go"));
const fastAndStuck = (ctx: NodeRunContext) => [stages.child(ctx, 1, 10), ctx.runChild(stuck, {})];

test.each<[string, (ctx: NodeRunContext) => Promise<unknown>]>([
  ["Promise.race", (ctx) => Promise.race(fastAndStuck(ctx))],
  ["Promise.any", (ctx) => Promise.any(fastAndStuck(ctx).map(async (child) => await child))],
  [
    "a race of tasks",
    (ctx) =>
      Promise.race([ctx.task("a", () => stages.child(ctx, 1, 10)), ctx.task("b", () => ctx.runChild(stuck, {}))]),
  ],
  [
    "a race inside a task",
    (ctx) => ctx.task("race", () => Promise.race(fastAndStuck(ctx)).then((n) => delay(ctx, 50).then(() => n))),
  ],
  ["a race against a timer", (ctx) => Promise.race([ctx.runChild(stuck, {}), delay(ctx, 500).then(() => 1)])],
])("plain asynchronous work after %s finishes although the loser never does", async (_, race) => {
  const invoke = parentOf(async (ctx) => {
    const startMs = await ctx.task("start", () => ctx.ports.clock.wallMs());
    const winner = await race(ctx);
    await delay(ctx, 300);
    const next = await stages.child(ctx, 2, 10);
    await delay(ctx, 5_000);
    return [winner, next, ctx.ports.clock.wallMs() - startMs < minute];
  });
  expect(await invoke()).toEqual({ result: [1, 2, true] });
});

const raceThenTimer = async (ctx: NodeRunContext) => {
  const winner = await Promise.race(fastAndStuck(ctx));
  await sleep(ctx.ports.timers, 300);
  return winner;
};
const racer = entrypoint("racer", (_: unknown, ctx) => raceThenTimer(ctx));

test.each([
  ["a node", () => parentOf(raceThenTimer)],
  ["a node with policies", () => parentOf(raceThenTimer, { timeout: minute, retryPolicy })],
  ["a subgraph", () => parentOf((ctx) => ctx.invoke(racer, {}), { timeout: minute })],
  ["a child", () => parentOf((ctx) => ctx.runChild(racer, {}))],
])("a timer without a signal finishes after a race in %s", async (_, create) => {
  expect(await create()()).toEqual({ result: 1 });
});

test("plain asynchronous work reaches the call that another child is waiting for", async () => {
  const invoke = parentOf(async (ctx) => {
    const waiting = await ctx.startChild(stuck, {});
    const signal = async () => {
      const n = await stages.child(ctx, 1, 10);
      await delay(ctx, 300);
      await ctx.signalChild(waiting, "go", n);
    };
    return (await Promise.all([ctx.waitForChild(waiting), signal()]))[0];
  });
  expect(await invoke()).toEqual({ result: 1 });
});

test("a parent stays in memory for a quick child, and is suspended once for a slow one", async () => {
  let executions = 0;
  await parentOf((ctx) => {
    executions++;
    return Promise.all([10, minute].map(async (ms) => await stages.child(ctx, 1, ms)));
  })();
  expect(executions).toBe(2);
});

test.each(["node", "task"])("tasks that start after another branch of a %s has interrupted run once", async (kind) => {
  const started: number[] = [];
  const body = () => {
    const ctx = getConfig() as NodeRunContext;
    const work = async () => {
      for (let n = 0; n < 30; n++) await ctx.task("work", () => delay(ctx, started.push(n)));
    };
    return Promise.all([work(), Promise.resolve().then(() => ctx.interrupt("continue?"))]);
  };
  const invoke = parentOf((ctx) => (kind === "node" ? body() : ctx.task("outer", body)));
  await invoke();
  // The running task finishes, and no new one starts.
  expect(started).toEqual([0]);
  await invoke(new Command({ resume: true }));
  expect(started).toEqual([...Array(30).keys()]);
});

test.each([
  ["subgraph", "sleep"],
  ["subgraph", "child"],
  ["task", "child"],
])("each %s keeps its result when plain timers reorder them before a %s", async (kind, wait) => {
  let executions = 0;
  const run = vi.fn((n: number) => n);
  const echo = entrypoint("echo", run);
  const invoke = parentOf(async (ctx) => {
    const isFirst = executions++ === 0;
    const branch = async (n: number) => {
      await delay(ctx, 10 * (isFirst ? n + 1 : 4 - n));
      const echoed = (await (kind === "task"
        ? ctx.task({ name: "echo", id: `${n}` }, run, n)
        : ctx.invoke(echo, n, { id: `${n}` }))) as number;
      return wait === "child" ? await stages.child(ctx, echoed, minute, `${n}`) : echoed;
    };
    const results = await Promise.all(items.map(branch));
    await ctx.sleep(hour);
    return results;
  });
  expect(await invoke()).toEqual({ result: items });
  expect(run).toHaveBeenCalledTimes(4);
});

describe.each(["task", "subgraph"])("each %s keeps its result", (kind) => {
  const run = vi.fn((n: number) => delay(getConfig() as NodeRunContext, 15).then(() => n));
  const echo = entrypoint("echo", run);
  const call = (ctx: NodeRunContext, n: number) =>
    kind === "task" ? ctx.task({ name: "echo", id: `${n}` }, run, n) : ctx.invoke(echo, n, { id: `${n}` });
  beforeEach(() => void run.mockClear());

  test.each([0, 1])("if only execution %i misses a cache", async (cold) => {
    let executions = 0;
    const invoke = parentOf(async (ctx) => {
      const isCold = executions++ === cold;
      const lookUp = (n: number) => (isCold ? delay(ctx, 40 - 10 * n) : Promise.resolve());
      const results = await Promise.all(items.map((n) => lookUp(n).then(() => call(ctx, n))));
      await ctx.sleep(minute);
      return results;
    });
    expect(await invoke()).toEqual({ result: items });
  });

  test("if the branch that failed comes first in the retry", async () => {
    const branch = async (ctx: NodeRunContext, n: number) => {
      await delay(ctx, (ctx.retryAttempt === 1 ? [10, 50] : [20, 10])[n]!);
      if (ctx.retryAttempt === 1 && n === 1) throw new Error("down");
      return await call(ctx, n);
    };
    const invoke = parentOf((ctx) => Promise.all([branch(ctx, 0), branch(ctx, 1)]), { retryPolicy });
    expect(await invoke()).toEqual({ result: [0, 1] });
    expect(run).toHaveBeenCalledTimes(2);
  });
});

test("a new call does not take the result of a slower branch after a wake", async () => {
  const run = vi.fn((n: number) => n);
  const pipeline = async (ctx: NodeRunContext, n: number) => {
    await stages.child(ctx, n, n * minute);
    await delay(ctx, 400 - n * 100);
    return await ctx.task(`run-${n}`, () => run(n));
  };
  expect(await parentOf((ctx) => Promise.all(items.map((n) => pipeline(ctx, n))))()).toEqual({ result: items });
  expect(run).toHaveBeenCalledTimes(4);
});

test.each(["task", "subgraph"] as const)("a finished %s wins a race against a resolved promise", async (kind) => {
  const invoke = parentOf(async (ctx) => {
    const call = stages[kind](ctx, 1, 10);
    const derived = call.then(String);
    await delay(ctx, 20);
    return await Promise.all([call, derived].map((each) => Promise.race([each, Promise.resolve("pending")])));
  });
  expect(await invoke()).toEqual({ result: [1, "1"] });
});

test.each(["task", "subgraph", "child"] as const)("a %s that a suspended node starts does not fail", async (kind) => {
  const onError = vi.fn();
  const invoke = parentOf(async (ctx) => {
    await Promise.race(fastAndStuck(ctx));
    await delay(ctx, 300);
    return await stages[kind](ctx, 2, 10).catch(onError);
  });
  expect(await invoke()).toEqual({ result: 2 });
  expect(onError).not.toHaveBeenCalled();
});

test("a task that hides its wait for a child finishes", async () => {
  const invoke = parentOf((ctx) => {
    const results = Promise.all([stages.child(ctx, 1, 2 * minute)]);
    return ctx.task("collect", () => results);
  });
  expect(await invoke()).toEqual({ result: [1] });
  expect(warnings()).toEqual([]);
});

function createFlaky(failures: number) {
  const calls: number[] = [];
  const graph = entrypoint("flaky", async (n: number, ctx) => {
    await delay(ctx, 100);
    calls.push(n);
    if (n > 0 && calls.filter((each) => each === n).length <= failures) throw new Error("down");
    return n;
  });
  return { calls, graph };
}

test("a node's retry policy runs only the failed children again", async () => {
  const { calls, graph } = createFlaky(2);
  const invoke = parentOf((ctx) => Promise.all([0, 1].map((n) => ctx.runChild(graph, n))), { retryPolicy }, { graph });
  expect(await invoke()).toEqual({ result: [0, 1] });
  expect(calls.toSorted()).toEqual([0, 1, 1, 1]);
});

test.each(["node", "task"])("a retried %s runs its subgraph once, however often it wakes", async (kind) => {
  const { graph } = createFlaky(2);
  let runs = 0;
  const prepare = entrypoint("prepare", () => ++runs);
  const body = async () => {
    const ctx = getConfig() as NodeRunContext;
    await ctx.invoke(prepare, {});
    return await ctx.runChild(graph, 1);
  };
  const invoke =
    kind === "node"
      ? parentOf(body, { retryPolicy }, { graph })
      : parentOf((ctx) => ctx.task({ name: "call", retry: retryPolicy }, body), {}, { graph });
  expect(await invoke()).toEqual({ result: 1 });
  expect(runs).toBe(1);
});

test.each(["task", "subgraph"])("a child that fails inside a %s restarts no finished subgraph", async (kind) => {
  const { graph } = createFlaky(2);
  const runs = { outer: 0, inner: 0 };
  const prepare = entrypoint("prepare", (level: keyof typeof runs) => ++runs[level]);
  const nested = async () => {
    const ctx = getConfig() as NodeRunContext;
    await ctx.invoke(prepare, "inner");
    return await ctx.runChild(graph, 1);
  };
  const body = async (ctx: NodeRunContext) => {
    await ctx.invoke(prepare, "outer");
    return await (kind === "task" ? ctx.task("nested", nested) : ctx.invoke(entrypoint("nested", nested), {}));
  };
  expect(await parentOf(body, { retryPolicy }, { graph })()).toEqual({ result: 1 });
  expect(runs).toEqual({ outer: 1, inner: 1 });
});

test("a task's retry policy limits the number of children across wakes", async () => {
  const { calls, graph } = createFlaky(9);
  const invoke = parentOf(
    (ctx) => ctx.task({ name: "call", retry: retryPolicy }, () => ctx.runChild(graph, 1)),
    {},
    { graph },
  );
  await expect(invoke()).rejects.toThrow("down");
  expect(calls).toEqual([1, 1, 1]);
});

test("a circuit breaker counts each failed child once", async () => {
  const { graph } = createFlaky(3);
  const policies = {
    retryPolicy: { ...retryPolicy, maxAttempts: 4 },
    circuitBreaker: { service: "flaky", failures: 4 },
  };
  expect(await parentOf((ctx) => ctx.runChild(graph, 1), policies, { graph })()).toEqual({ result: 1 });
});

test.each([TypeError, class QuotaError extends Error {}])(
  "retryOn matches a child's $name by its class",
  async (Class) => {
    const work = vi.fn().mockRejectedValueOnce(new Class("first")).mockRejectedValue(new RangeError("second"));
    const graph = entrypoint("picky", () => work());
    const invoke = parentOf(
      (ctx) => ctx.runChild(graph, 1),
      { retryPolicy: { ...retryPolicy, retryOn: [Class] } },
      { graph },
    );
    await expect(invoke()).rejects.toThrow("second");
    expect(work).toHaveBeenCalledTimes(2);
  },
);

test("a child's breakpoint becomes a question of its parent", async () => {
  const careful = new StateGraph({ n: Annotation<number>() })
    .addNode("set", () => ({ n: 1 }))
    .addEdge(START, "set")
    .compile({ name: "careful", interruptBefore: ["set"] });
  const invoke = parentOf((ctx) => ctx.runChild(careful, {}), {}, { careful });
  expect(await invoke()).toMatchObject({ __interrupt__: [{ value: { type: "breakpoint", graph: "careful" } }, {}] });
  expect(await invoke(new Command({ resume: true }))).toEqual({ result: { n: 1 } });
});

test("an application's thread is not mistaken for a child's", () => {
  expect(["bo~c0123456789ab-1", "bo~conversations-1"].map(isChildThread)).toEqual([true, false]);
});

test.each([
  ["ba", true],
  ["ba", false],
  ["acb", true],
  ["cba", false],
])(
  "branches that once continued together keep their results in the order %s (earlier task: %s)",
  async (order, hasEarlier) => {
    let isReplay = false;
    const names = [...order].sort();
    const invoke = parentOf(async (ctx) => {
      if (hasEarlier) await ctx.task("first", () => 1);
      const shared = delay(ctx, 5);
      const branch = async (name: string) => {
        await (isReplay ? delay(ctx, 10 * (1 + order.indexOf(name))) : shared);
        return Promise.all(
          items.map((n) => ctx.task({ name: "echo", id: name + n }, (text: string) => text, name + n)),
        );
      };
      const results = await Promise.all(names.map(branch));
      return ctx.interrupt("?") && results;
    });
    await invoke();
    isReplay = true;
    expect(await invoke(new Command({ resume: 1 }))).toEqual({
      result: names.map((name) => items.map((n) => name + n)),
    });
  },
);
