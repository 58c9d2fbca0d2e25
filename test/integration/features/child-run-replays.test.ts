// @tier integration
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
} from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { isChildThread } from "../../../src/run/child-ids.ts";
import { checkCrashes, virtualPorts } from "../../../src/testing/mod.ts";
import { generator } from "../../support/seed.ts";

const [minute, hour] = [60_000, 3_600_000];
const items = [0, 1, 2, 3];
const delay = (ctx: NodeRunContext, ms: number) => sleep(ctx.ports.timers, ms, ctx.signal);
const slow = entrypoint("slow", ({ n, ms }: { n: number; ms: number }, ctx) => delay(ctx, ms).then(() => n));
const retryPolicy = { maxAttempts: 3, logWarning: false };

const log = vi.fn();
const warnings = () => log.mock.calls.filter(([level]) => level === "warn").map(([, , fields]) => fields);
beforeEach(() => void log.mockClear());

function parentOf(body: (ctx: NodeRunContext) => unknown, options: object = {}) {
  const ports = Object.assign(virtualPorts(), { logger: { log } });
  const graph = new StateGraph({ result: Annotation<unknown>() })
    .addNode("body", async (_, ctx) => ({ result: await body(ctx) }), options)
    .addEdge(START, "body")
    .compile({ name: "parent", checkpointer: new MemorySaver(), ports });
  return (input: object = {}) => ports.settle(graph.invoke(input, { threadId: "t" }));
}

/** Each returns `n` after `ms`. */
const stages = {
  child: (ctx, n, ms) => ctx.runChild(slow, { n, ms }),
  task: (ctx, n, ms) => ctx.task("stage", () => delay(ctx, ms).then(() => n)),
  subgraph: (ctx, n, ms) => ctx.invoke(slow, { n, ms }) as Promise<number>,
  failure: (ctx, n, ms) =>
    ctx
      .task("stage", () => delay(ctx, ms).then(() => Promise.reject(new Error(String(n)))))
      .catch(({ message }: Error) => Number(message)),
} satisfies Record<string, (ctx: NodeRunContext, n: number, ms: number) => Promise<number>>;

/** Runs the stages for each item. The items overtake each other at every stage. */
function pipelines(ctx: NodeRunContext, names: string, unitMs: number): Promise<number[]> {
  return Promise.all(
    items.map(async (item) => {
      let n = item * 100;
      for (const [index, name] of names.split(" ").entries())
        n = await stages[name as keyof typeof stages](ctx, n + 1, (1 + (((4 - item) * (index + 1)) % 5)) * unitMs);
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
    const winner = await Promise.race([20, 10].map((ms) => ctx.task("run", run, ms, ctx.ports.clock.wallMs())));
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

test("calls that were stored without an order, as by release 0.2, keep their positions", async () => {
  const checkpointer = new MemorySaver();
  const createGraph = (body: (call: (name: string) => Promise<string>) => Promise<unknown>) =>
    entrypoint({ name: "parent", checkpointer }, async (_: unknown, ctx) => [
      await body((name) => ctx.task(name, () => name)),
      ctx.interrupt("continue?"),
    ]);
  // Release 0.2 delivered simultaneous results together, so the shorter promise chain made its call first.
  await createGraph(async (call) => {
    for (const name of ["a", "b", "b2", "a2"]) await call(name);
  }).invoke({}, { threadId: "t" });
  const graph = createGraph((call) =>
    Promise.all([
      call("a")
        .then((name) => `${name}2`)
        .then(String)
        .then(call),
      call("b").then(() => call("b2")),
    ]),
  );
  expect(await graph.invoke(new Command({ resume: true }), { threadId: "t" })).toEqual([["a2", "b2"], true]);
});

test("only concurrent results cost a further write", async () => {
  const checkpointer = new MemorySaver();
  const putWrites = vi.spyOn(checkpointer, "putWrites");
  const counts = await entrypoint({ name: "count", checkpointer }, async (_: unknown, ctx) => {
    const call = () => ctx.task("call", () => 1);
    const counts: number[] = [];
    for (const width of [1, 1, 3, 1, 1]) {
      putWrites.mockClear();
      await Promise.all(Array.from({ length: width }, call));
      counts.push(putWrites.mock.calls.length);
    }
    return counts;
  }).invoke({}, { threadId: "t" });
  expect(counts).toEqual([1, 1, 4, 1, 1]);
});

test("pipelines keep their results after a crash at any write", async () => {
  const graph = entrypoint("parent", (_: unknown, ctx) =>
    Promise.all(
      [20, 10].map(async (ms) => stages.task(ctx, await stages.task(ctx, await stages.child(ctx, ms, 1), ms), 1)),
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
    stages.task(ctx, await ctx.task("call", () => stages.child(ctx, n, 4 ** (4 - n) * 1_000)), 1);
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

test("plain asynchronous work that never reports back, as after a crash, is repeated", async () => {
  let tries = 0;
  const invoke = parentOf(async (ctx) => {
    const winner = await Promise.race(fastAndStuck(ctx));
    await (++tries === 1 ? new Promise(() => undefined) : delay(ctx, 300));
    return winner;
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
  // The other branch goes on, as it may notify the approver, but a long loop does not hold up the interrupt.
  expect(started.length).toBeGreaterThan(2);
  expect(started.length).toBeLessThan(30);
  await invoke(new Command({ resume: true }));
  expect(started).toEqual([...Array(30).keys()]);
});

/** Each branch makes its call after a plain timer. `delays` has the timers of the first and the second execution. */
function reorderedCalls(delays: number[][], run: (n: number) => unknown) {
  return parentOf(async (ctx) => {
    const results = await Promise.all(
      delays.shift()!.map((ms, n) => delay(ctx, ms).then(() => ctx.task("run", run, n))),
    );
    await ctx.sleep(hour);
    return results;
  })();
}

test.each(["30 20 10", "20 30 10", "10 30 20"])(
  "calls keep their results after plain timers of %s ms",
  async (replay) => {
    const run = vi.fn((n: number) => n);
    expect(await reorderedCalls([[10, 20, 30], replay.split(" ").map(Number)], run)).toEqual({ result: [0, 1, 2] });
    expect(run).toHaveBeenCalledTimes(3);
  },
);

const lateFirstCall = () => [
  [10, 20],
  [minute, 20],
];

test("overlapping calls keep their results although the first arrives a minute late", async () => {
  const overlap = (n: number) => delay(getConfig() as NodeRunContext, 100).then(() => n);
  expect(await reorderedCalls(lateFirstCall(), overlap)).toEqual({ result: [0, 1] });
});

test("a possible swap between calls that never overlapped logs a warning", async () => {
  await reorderedCalls(lateFirstCall(), String);
  expect(warnings()).toMatchObject([{ task: "run" }]);
});

test("the replay of overlapping calls without arguments logs a warning", async () => {
  await parentOf(async (ctx) => {
    await Promise.all(items.map((n) => delay(ctx, n * 10).then(() => stages.task(ctx, n, 100))));
    await ctx.sleep(hour);
  })();
  expect(warnings()).toMatchObject([{ task: "stage" }]);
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
      const echoed = (await (kind === "task" ? ctx.task("echo", run, n) : ctx.invoke(echo, n))) as number;
      return wait === "child" ? await stages.child(ctx, echoed, minute) : echoed;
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
  const call = (ctx: NodeRunContext, n: number) => (kind === "task" ? ctx.task("echo", run, n) : ctx.invoke(echo, n));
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
    expect(run).toHaveBeenCalledTimes(kind === "task" ? 2 : 3);
  });
});

type Call = (n: number) => Promise<unknown>;

async function inTurn(call: Call) {
  const results = [];
  for (const n of items) results.push(await call(n));
  return results;
}

describe.each(["task", "subgraph"])("a %s whose random arguments repeat keeps its position", (kind) => {
  test.each<[string, (call: Call, ctx: NodeRunContext) => Promise<unknown>, number]>([
    ["in a loop", inTurn, 0],
    ["in Promise.all", (call) => Promise.all(items.map(call)), 0],
    [
      "in Promise.all after a plain timer",
      (call, ctx) =>
        stages
          .task(ctx, 0, 1)
          .then(() => delay(ctx, 10))
          .then(() => Promise.all(items.map(call))),
      10,
    ],
    ["in pipelines", (call, ctx) => Promise.all(items.map((n) => stages.task(ctx, n, 50 - n * 10).then(call))), 0],
    ["in a loop with plain timers", (call, ctx) => inTurn((n) => delay(ctx, 10).then(() => call(n))), 300],
  ])("%s", async (_, callAll, maxReplayMs) => {
    for (let seed = 0; seed < 8; seed++) {
      const random = generator(seed);
      const body = async (ctx: NodeRunContext) => {
        await delay(ctx, 1);
        const startMs = ctx.ports.clock.wallMs();
        const results = await callAll((n) => {
          const [run, argument] = [(_: number) => n, Math.floor(random() * 3)];
          return kind === "task" ? ctx.task("run", run, argument) : ctx.invoke(entrypoint("run", run), argument);
        }, ctx);
        await ctx.sleep(minute);
        expect(ctx.ports.clock.wallMs() - startMs).toBeLessThanOrEqual(maxReplayMs);
        return results;
      };
      expect(await parentOf(body, { timeout: 1_000 })()).toEqual({ result: items });
    }
  });
});

test("calls keep their positions if a measured duration equals an earlier call's", async () => {
  const durations = [1, 2, 0, 1];
  const invoke = parentOf(async (ctx) => {
    const results = [
      await ctx.task("log", String, durations.shift()),
      await ctx.task("log", String, durations.shift()),
    ];
    await ctx.sleep(hour);
    return results;
  });
  expect(await invoke()).toEqual({ result: ["1", "2"] });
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

test.each(["sequential", "concurrent"])(
  "%s calls keep their positions if a timestamp equals a later call's",
  async (kind) => {
    const times = [1, 2, 2, 2, 2, 2, 2, 2, 3];
    const invoke = parentOf(async (ctx) => {
      const call = (n: number) => ctx.task("log", (_time?: number) => n, times.shift());
      const results =
        kind === "concurrent" ? await Promise.all([0, 1, 2].map(call)) : [await call(0), await call(1), await call(2)];
      expect(results).toEqual([0, 1, 2]);
      await ctx.sleep(hour);
      await ctx.sleep(hour);
    });
    await invoke();
    expect(times).toEqual([]);
  },
);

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

test("tasks without arguments may precede a plain timer in pipelines of children, but not follow it", async () => {
  const invoke = (finish: (ctx: NodeRunContext, n: number) => Promise<number>) =>
    parentOf((ctx) =>
      Promise.all(items.map((n) => stages.child(ctx, n, n < 3 ? 10 : minute).then(() => finish(ctx, n)))),
    )();
  const timer = (ctx: NodeRunContext, n: number) => delay(ctx, 400 - n * 100).then(() => n);
  expect(await invoke(async (ctx, n) => timer(ctx, await stages.task(ctx, await stages.task(ctx, n, 1), 1)))).toEqual({
    result: items,
  });
  expect(await invoke(async (ctx, n) => ctx.task("run", Number, await timer(ctx, n)))).toEqual({ result: items });
  await expect(invoke(async (ctx, n) => stages.task(ctx, await timer(ctx, n), 1))).rejects.toThrow("tells them apart");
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
  const invoke = parentOf((ctx) => Promise.all([0, 1].map((n) => ctx.runChild(graph, n))), { retryPolicy });
  expect(await invoke()).toEqual({ result: [0, 1] });
  expect(calls.toSorted()).toEqual([0, 1, 1, 1]);
});

test.each(["node", "task"])("a retried %s runs its subgraph once per attempt, however often it wakes", async (kind) => {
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
      ? parentOf(body, { retryPolicy })
      : parentOf((ctx) => ctx.task({ name: "call", retry: retryPolicy }, body));
  expect(await invoke()).toEqual({ result: 1 });
  expect(runs).toBe(3);
});

test.each(["task", "subgraph"])("a child that fails inside a %s restarts subgraphs once per attempt", async (kind) => {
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
  expect(await parentOf(body, { retryPolicy })()).toEqual({ result: 1 });
  expect(runs).toEqual({ outer: 3, inner: 3 });
});

test("a task's retry policy limits the number of children across wakes", async () => {
  const { calls, graph } = createFlaky(9);
  const invoke = parentOf((ctx) => ctx.task({ name: "call", retry: retryPolicy }, () => ctx.runChild(graph, 1)));
  await expect(invoke()).rejects.toThrow("down");
  expect(calls).toEqual([1, 1, 1]);
});

test("a circuit breaker counts each failed child once", async () => {
  const { graph } = createFlaky(3);
  const policies = {
    retryPolicy: { ...retryPolicy, maxAttempts: 4 },
    circuitBreaker: { service: "flaky", failures: 4 },
  };
  expect(await parentOf((ctx) => ctx.runChild(graph, 1), policies)()).toEqual({ result: 1 });
});

test.each([TypeError, class QuotaError extends Error {}])(
  "retryOn matches a child's $name by its class",
  async (Class) => {
    const work = vi.fn().mockRejectedValueOnce(new Class("first")).mockRejectedValue(new RangeError("second"));
    const graph = entrypoint("picky", () => work());
    const invoke = parentOf((ctx) => ctx.runChild(graph, 1), { retryPolicy: { ...retryPolicy, retryOn: [Class] } });
    await expect(invoke()).rejects.toThrow("second");
    expect(work).toHaveBeenCalledTimes(2);
  },
);

test("a child's breakpoint becomes a question of its parent", async () => {
  const careful = new StateGraph({ n: Annotation<number>() })
    .addNode("set", () => ({ n: 1 }))
    .addEdge(START, "set")
    .compile({ name: "careful", checkpointer: new MemorySaver(), interruptBefore: ["set"] });
  const invoke = parentOf((ctx) => ctx.runChild(careful, {}));
  expect(await invoke()).toMatchObject({ __interrupt__: [{ value: { type: "breakpoint", graph: "careful" } }, {}] });
  expect(await invoke(new Command({ resume: true }))).toEqual({ result: { n: 1 } });
});

test("two graphs with one name are refused instead of being mixed up", async () => {
  const invoke = parentOf((ctx) =>
    Promise.all(
      items.map((n) =>
        ctx.runChild(
          entrypoint("inline", () => n),
          0,
        ),
      ),
    ),
  );
  await expect(invoke()).rejects.toThrow('two different graphs are named "inline"');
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
        return Promise.all(items.map((n) => ctx.task("echo", (text: string) => text, name + n)));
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

test("calls that are made together keep their order if a random argument repeats that of a later call", async () => {
  const draws = [1, 1, 1, 0, 1, 0, 1, 1];
  const invoke = parentOf(async (ctx) => {
    await ctx.task("first", () => 1);
    await delay(ctx, 5);
    const call = (n: number) => ctx.task("draw", (_: unknown) => n, draws.shift());
    const results = [...(await Promise.all([0, 1, 2].map(call))), await call(3)];
    return ctx.interrupt("?") && results;
  });
  await invoke();
  expect(await invoke(new Command({ resume: 1 }))).toEqual({ result: items });
});
