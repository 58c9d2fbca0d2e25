/** A task usually closes over the `ctx` of its node or tool. Every member of that `ctx` must then speak for the task. */
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { TaskContext } from "../../../../src/engine/calls/task-context.ts";
import {
  Agent,
  Command,
  createReactAgent,
  entrypoint,
  MemorySaver,
  type NodeContext,
  type TaskOptions,
  tool,
} from "../../../../src/mod.ts";
import { scriptedModel, toolCall, virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";

type Ports = ReturnType<typeof virtualPorts>;
type Body = (
  ctx: TaskContext,
  inTask: <T>(options: Partial<TaskOptions>, run: () => T) => Promise<Awaited<T>>,
) => unknown;

const retryPolicy = { maxAttempts: 2, initialInterval: 5, logWarning: false, retryOn: () => true };
const delay = (ports: Ports, ms: number) => new Promise<void>((resolve) => ports.timers.after(ms, resolve));
const directly = (ctx: NodeContext) => (options: object, run: () => unknown) =>
  ctx.task({ name: "work", ...options }, run);

function workflowOf(ports: Ports, run: (ctx: TaskContext) => unknown) {
  return entrypoint({ name: "flow", checkpointer: new MemorySaver(), ports }, (_: unknown, ctx) => run(ctx as never));
}

/** Each place runs `body`, whose `inTask` starts the task under test. */
const places: Record<string, (ports: Ports, body: Body) => Promise<unknown>> = {
  "a task": (ports, body) => workflowOf(ports, (ctx) => body(ctx, directly(ctx) as never)).invoke(0, { threadId: "t" }),
  "a nested task": (ports, body) => {
    const outer = { name: "outer", timeout: 1_000_000 };
    const graph = workflowOf(ports, (ctx) => ctx.task(outer, () => body(ctx, directly(ctx) as never)));
    return graph.invoke(0, { threadId: "t" });
  },
  "a tool's task": async (ports, body) => {
    let outcome: Promise<unknown> | undefined;
    const work = tool({
      name: "work",
      description: "Works.",
      input: z.object({}),
      timeoutMs: 1_000_000,
      async execute(_, ctx) {
        outcome = Promise.resolve(body(ctx as never, directly(ctx as never) as never));
        await outcome;
        return "done";
      },
    });
    const llm = scriptedModel([toolCall("work"), "Done."]);
    const graph = createReactAgent({ name: "desk", llm, tools: [work], checkpointer: new MemorySaver(), ports });
    await graph.invoke({ messages: [{ role: "user", content: "Go" }] }, { threadId: "t" });
    return await outcome;
  },
};

/** Runs a task with an idle timeout for three times that long, calling `signOfLife` meanwhile. */
const staysAlive =
  (signOfLife: (ctx: TaskContext) => unknown) =>
  (ports: Ports): Body =>
  (ctx, inTask) =>
    inTask({ timeout: { idleTimeout: 100 } }, async () => {
      for (let round = 0; round < 6; round++) {
        await delay(ports, 50);
        signOfLife(ctx);
      }
      return true;
    });

/** Compares a member in two tasks, and in the two attempts of the first. */
const identifiesTask = (read: (ctx: TaskContext) => unknown) => (): Body => async (ctx, inTask) => {
  const seen: unknown[] = [];
  await inTask({ retryPolicy }, () => {
    if (seen.push(read(ctx)) === 1) throw new Error("outage");
  });
  const other = await inTask({}, () => read(ctx));
  return seen[0] === seen[1] && new Set([seen[0], other, read(ctx)]).size === 3;
};

/** Each body returns true if the member has spoken for the task. */
const members: Record<string, (ports: Ports) => Body> = {
  idempotencyKey: identifiesTask((ctx) => ctx.idempotencyKey),
  idempotencyUuid: identifiesTask((ctx) => ctx.idempotencyUuid),
  heartbeat: staysAlive((ctx) => ctx.heartbeat()),
  stream: staysAlive((ctx) => ctx.stream("tick")),
  progress: staysAlive((ctx) => ctx.progress(1)),
  retryAttempt: () => (ctx, inTask) =>
    inTask({ retryPolicy }, () => ctx.retryAttempt === 2 || Promise.reject(new Error("outage"))),
  signal: (ports) => async (ctx, inTask) => {
    const signals: AbortSignal[] = [];
    await inTask({ timeout: 100, retryPolicy }, () => delay(ports, signals.push(ctx.signal) === 1 ? 500 : 1));
    return signals[0]!.aborted && !signals[1]!.aborted && !ctx.signal.aborted;
  },
  store: (ports) => async (ctx, inTask) => {
    await inTask({ timeout: 100, retryPolicy }, async () => {
      const attempt = ctx.retryAttempt;
      await delay(ports, attempt === 1 ? 500 : 1);
      await ctx.store.put(["notes"], "latest", { attempt });
    });
    await delay(ports, 1_000);
    return (await ctx.store.get(["notes"], "latest"))?.value.attempt === 2;
  },
};

describe.each(Object.entries(places))("inside %s", (_, run) => {
  test.each(Object.entries(members))("ctx.%s speaks for the task", async (_name, createBody) => {
    const ports = virtualPorts();
    expect(await ports.settle(run(ports, createBody(ports)))).toBe(true);
  });
});

/** A tool's `ctx` lacks these members. */
const nodeMembers: typeof members = {
  taskId: identifiesTask((ctx) => ctx.taskId),
  writer: staysAlive((ctx) => ctx.writer("tick")),
  streamMessage: staysAlive((ctx) => ctx.streamMessage("token")),
  limit: (ports) => async (ctx, inTask) => {
    const policy = { name: "api", requests: { perMinute: 1 } };
    let waiting: Promise<unknown> | undefined;
    await ctx.limit(policy);
    const startMs = ports.clock.monotonicMs();
    await inTask({ timeout: 100 }, async () => {
      waiting = ctx.limit(policy);
      await delay(ports, 500);
    }).catch(() => undefined);
    await Promise.allSettled([waiting]);
    return ports.clock.monotonicMs() - startMs < 1_000;
  },
  log: (ports) => async (ctx, inTask) => {
    await inTask({}, () => ctx.log.info("hello"));
    return ports.lines.find(({ message }) => message === "hello")?.fields?.task === "work";
  },
};

describe.each(["a task", "a nested task"])("inside %s", (place) => {
  test.each(Object.entries(nodeMembers))("ctx.%s speaks for the task", async (_name, createBody) => {
    const ports = virtualPorts();
    expect(await ports.settle(places[place]!(ports, createBody(ports)))).toBe(true);
  });
});

test("every member of ctx is in a table above, or is listed here with its reason", () => {
  const describesRunOrNode = `input runId threadId tenant user correlationId graph node ns checkpointId step attempt epoch config context configurable
    budget deadlineMs scheduledAt residency previous ports streamsMessages checkRegion`;
  const makesCall = `task invoke interrupt sleep waitForSignal race patched continueAsNew runChild startChild waitForChild signalChild
    cancelChild submit cancelRuns recordUsage`;
  const isInternal = `constructor callSpan taskAttempt approvals childStatus relayChildQuestions resumed chainLimits host outer isOver
    isCutOff runFunction part partRetries useContextOf streamPaced repeatTask findTaskResult runAtMostOnce runBudget beginRemoteWait`;
  const known = [describesRunOrNode, makesCall, isInternal].flatMap((names) => names.split(/\s+/));
  const tested = Object.keys({ ...members, ...nodeMembers });
  const all = Object.getOwnPropertyNames(TaskContext.prototype);
  expect(all.filter((name) => !known.includes(name) && !tested.includes(name))).toEqual([]);
});

test("a task's signal also aborts when a function around it times out", async () => {
  const ports = virtualPorts();
  let signal: AbortSignal | undefined;
  const graph = workflowOf(ports, (ctx) =>
    ctx.task({ name: "outer", timeout: 100 }, () =>
      ctx.task({ name: "inner", timeout: 10_000 }, () => {
        signal = ctx.signal;
        return delay(ports, 5_000);
      }),
    ),
  );
  await expect(ports.settle(graph.invoke(0, { threadId: "t" }))).rejects.toThrow("did not finish");
  expect(signal?.aborted).toBe(true);
});

test("a task's retry withdraws the tokens of the failed attempt", async () => {
  const ports = virtualPorts();
  const graph = workflowOf(ports, (ctx) =>
    ctx.task({ name: "draft", retryPolicy }, () => {
      ctx.streamMessage({ type: "text-delta", id: `m${ctx.retryAttempt}`, delta: "Hi" });
      if (ctx.retryAttempt === 1) throw new Error("outage");
    }),
  );
  const chunks = await ports.settle(collect(await graph.stream(0, { threadId: "t", streamMode: "messages" })));
  expect(chunks.map(([chunk]) => chunk)).toMatchObject([{ id: "m1" }, { type: "retract", id: "m1" }, { id: "m2" }]);
});

test("the tasks of a tool that staff approves later have the context of the turn that called it", async () => {
  const readOrder = entrypoint("read-order", (_: unknown, ctx) => ctx.context.order);
  const orders: unknown[] = [];
  const refund = tool({
    name: "refund",
    description: "Refunds the order.",
    input: z.object({}),
    approver: "staff",
    async execute(_, ctx) {
      orders.push(ctx.context.order, await ctx.task("pay", () => ctx.invoke(readOrder, "")));
      return "refunded";
    },
  });
  const llm = scriptedModel([toolCall("refund"), "Not yet.", "Done."], { by: "call" });
  const agent = new Agent(createReactAgent({ name: "desk", llm, tools: [refund], checkpointer: new MemorySaver() }));
  await agent.invoke("Refund it", { threadId: "t", context: { order: 8 } });
  const { approvals } = await agent.invoke("Any news?", { threadId: "t", context: { order: 9 } });
  await agent.invoke(new Command({ resume: { [approvals![0]!.id]: true } }), { threadId: "t" });
  expect(orders).toEqual([8, 8]);
});
