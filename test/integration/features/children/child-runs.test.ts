import { describe, expect, expectTypeOf, test, vi } from "vitest";
import { z } from "zod";
import type { Plan } from "../../../../src/engine/graph/execution-plan.ts";
import {
  AgentmaticError,
  Annotation,
  type ChildHandle,
  Command,
  CompiledGraph,
  createReactAgent,
  entrypoint,
  type InvokeConfig,
  MemorySaver,
  type NodeRunContext,
  type Ports,
  Send,
  START,
  StateGraph,
  tool,
} from "../../../../src/mod.ts";
import { sleep, systemPorts } from "../../../../src/ports.ts";
import { scopeRunsToTenant } from "../../../../src/run/auth/tenant-isolation.ts";
import { auditRun } from "../../../../src/run/residency/audit/audit-runs.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { deleteThread } from "../../../../src/storage/retention/deletion/delete-thread.ts";
import { RunExpiry } from "../../../../src/storage/retention/expiry/run-expiry.ts";
import { ThreadExpiry } from "../../../../src/storage/retention/expiry/thread-expiry.ts";
import { encrypted, RegionalSaver } from "../../../../src/storage/savers.ts";
import { copyThread, exportThread } from "../../../../src/storage/transfer/mod.ts";
import { listChildren } from "../../../../src/storage/waits/children/list-children.ts";
import { checkCrashes, scriptedModel, toolCall, virtualPorts } from "../../../../src/testing/mod.ts";
import { oldKey, ring } from "../../../fixtures/savers/keys.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";
import { InProcessCluster, type InProcessClusterOptions } from "../in-process-cluster.ts";

type Graph = { readonly plan: Plan };

const region = "eu-west-1";
const range = (length: number) => Array.from({ length }, (_, index) => index);
const parentOf = (run: (ctx: NodeRunContext, input: unknown) => unknown) =>
  entrypoint("parent", (input: unknown, ctx) => run(ctx, input));
const codeOf = (work: Promise<unknown>) => work.catch(({ code }: AgentmaticError) => code);
const double = entrypoint("double", (n: number) => {
  if (n < 0) throw new RangeError("negative");
  return 2 * n;
});
const echo = entrypoint("echo", (value: unknown) => value);
const listener = entrypoint("listener", (_: unknown, ctx) => ctx.waitForSignal<string>("go"));
const middle = entrypoint("middle", (_: unknown, ctx) => ctx.runChild(listener, 0));
const asker = entrypoint("asker", (topic: string, ctx) => ctx.interrupt(topic, { schema: z.number() }));

/** The cluster has one worker with one slot. */
async function deploy(
  parent: Graph,
  others: readonly Graph[] = [],
  { queue = {}, ports = systemPorts }: Pick<InProcessClusterOptions, "queue" | "ports"> = {},
) {
  const store = new MemoryStore();
  const open = () => new MemorySaver({ store, region });
  const plans = [parent, double, echo, listener, middle, asker, ...others].map(({ plan }) => plan);
  const cluster = await InProcessCluster.start(plans, {
    workers: 1,
    worker: { slots: 1, region },
    saver: open,
    queue,
    ports,
  });
  const service = new RunsService(cluster.coordinator);
  const saver = open();
  const graph = new CompiledGraph(parent.plan, {
    checkpointer: saver,
    region,
    ports,
    cluster: { runner: () => cluster.coordinator },
  });
  const children = async (runId = "r") => listChildren(saver, (await saver.getRun(runId))!.spec, { limit: 100 }, ports);
  const invoke = (input: unknown, config: InvokeConfig = {}): Promise<unknown> =>
    graph.invoke(input as never, { threadId: "t", ...config });
  return {
    saver,
    service,
    cluster,
    children,
    invoke,
    start: (config: InvokeConfig = {}) => invoke({}, { runId: "r", ...config }),
    cancel: () => service.cancel("r"),
    untilChildren: (statuses: readonly string[], runId?: string) =>
      until(async () => (await children(runId)).children.map(({ status }) => status).join() === statuses.join(), {
        what: `children to be ${statuses}`,
      }),
    async [Symbol.asyncDispose]() {
      await deleteThread(saver, "t");
      service.close();
      await cluster[Symbol.asyncDispose]();
    },
  };
}

/** For tests that need a suspended parent, which takes `maxResidentMs`. */
function testInVirtualTime(name: string, body: (ports: Ports) => Promise<void>): void {
  test(name, () => {
    const ports = virtualPorts();
    return ports.settle(body(ports));
  });
}

describe("on a cluster", () => {
  test("returns outputs and errors, also through tasks and subgraphs", async () => {
    const nested = entrypoint("nested", (n: number, ctx) => ctx.runChild(double, n));
    const large = { text: "é".repeat(100_000), at: new Date(5) };
    await using app = await deploy(
      parentOf(async (ctx) => {
        expectTypeOf(await ctx.runChild(double, 1)).toBeNumber();
        const settled = await Promise.allSettled([
          ctx.runChild("double", 1),
          ctx.runChild(double, -1),
          ctx.runChild("missing", 1),
          ctx.task("inside", () => ctx.runChild(double, 2)),
          ctx.invoke(nested, 3),
          ctx.runChild(echo, large),
          ctx.runChild(echo, undefined),
        ]);
        return settled.map((each) =>
          each.status === "fulfilled" ? each.value : [each.reason.code, each.reason.cause?.name ?? each.reason.message],
        );
      }),
    );
    expect(await app.start()).toEqual([
      2,
      ["NodeFailed", "RangeError"],
      ["FailedPrecondition", expect.stringContaining('"missing"')],
      4,
      6,
      large,
      undefined,
    ]);
    expect((await app.children()).counts).toEqual({ total: 8, unfinished: 0, succeeded: 6, failed: 2, cancelled: 0 });
  });

  test("keeps the results of concurrent pipelines apart", async () => {
    const pipeline = async (ctx: NodeRunContext, n: number) => {
      const doubled = await ctx.runChild(double, n);
      return ctx.runChild(double, await ctx.task({ name: "add", id: `${n}` }, () => doubled + 1), { id: `${n}` });
    };
    await using app = await deploy(parentOf((ctx) => Promise.all(range(8).map((n) => pipeline(ctx, n)))));
    expect(await app.start()).toEqual(range(8).map((n) => 4 * n + 2));
  });

  test("tasks that each wait for a child free the slot together", async () => {
    await using app = await deploy(
      parentOf((ctx) =>
        Promise.all(range(4).map((n) => ctx.task("each", () => (n > 0 ? ctx.runChild(double, n) : n)))),
      ),
    );
    expect(await app.start()).toEqual([0, 2, 4, 6]);
  });

  test("bounds a Send fan-out without replaying it for each child", async () => {
    let [executions, unfinished, peak] = [0, 0, 0];
    const step = entrypoint("step", async (n: number, ctx) => {
      await ctx.task("enter", () => {
        peak = Math.max(peak, ++unfinished);
      });
      const doubled = await ctx.runChild(double, n);
      unfinished--;
      return doubled;
    });
    const parent = new StateGraph({ sum: Annotation<number>({ reducer: (a, b) => a + b, default: () => 0 }) })
      .addNode<number>("each", async (n, ctx) => {
        executions++;
        return { sum: await ctx.runChild(step, n, { concurrency: 3 }) };
      })
      .addConditionalEdges(START, () => range(30).map((n) => new Send("each", n)), ["each"])
      .compile({ name: "parent" });
    await using app = await deploy(parent, [step]);
    expect(await app.start()).toEqual({ sum: 870 });
    expect(peak).toBe(3);
    expect(executions).toBeLessThanOrEqual(30 * 7);
  });

  test("a later run signals, cancels and awaits stored handles, and another thread cannot", async () => {
    await using app = await deploy(
      parentOf(async (ctx, input) => {
        if (!Array.isArray(input)) return [await ctx.startChild(listener, 0), await ctx.startChild(listener, 0)];
        await ctx.signalChild(input[0], "go", "hello");
        await ctx.cancelChild(input[1]);
        return Promise.all(input.map((handle: ChildHandle) => codeOf(ctx.waitForChild(handle))));
      }),
    );
    const handles = await app.start();
    await expect(app.invoke(handles, { threadId: "other" })).rejects.toMatchObject({ cause: { code: "NotFound" } });
    expect(await app.invoke(handles)).toEqual(["hello", "Cancelled"]);
  });

  testInVirtualTime(
    "cancellation reaches grandchildren and unstarted children, but not a detached child",
    async (ports) => {
      await using app = await deploy(
        parentOf(async (ctx) => {
          await ctx.startChild(listener, 0, { detached: true });
          await Promise.all(range(2).map((n) => ctx.runChild(middle, n, { concurrency: 1 })));
        }),
        [],
        { ports },
      );
      await app.start({ onWait: "return" });
      await app.untilChildren(["interrupted", "interrupted", "pending"]);
      await app.cancel();
      await app.untilChildren(["interrupted", "cancelled", "cancelled"]);
      await app.untilChildren(["cancelled"], (await app.children()).children[1]!.runId);
    },
  );

  test("continuing a failed parent retries only the children that failed it or were cancelled with it", async () => {
    const calls: string[] = [];
    const flaky = entrypoint("flaky", (name: string) => {
      if (calls.push(name) <= 2) throw new Error("down");
      return name;
    });
    await using app = await deploy(
      parentOf(async (ctx) => {
        const sibling = await ctx.startChild(listener, 0);
        const results = [await codeOf(ctx.runChild(flaky, "caught")), await ctx.runChild(flaky, "uncaught")];
        await ctx.signalChild(sibling, "go", "sibling");
        return [...results, await ctx.waitForChild(sibling)];
      }),
      [flaky],
    );
    await expect(app.start()).rejects.toMatchObject({
      code: "NodeFailed",
      details: { childRunId: expect.any(String) },
    });
    await until(async () => (await app.children()).counts.cancelled === 1, { what: "the cascade" });
    expect(await app.invoke(null)).toEqual(["NodeFailed", "uncaught", "sibling"]);
    expect(calls).toEqual(["caught", "uncaught", "uncaught"]);
  });

  test("the parent asks a grandchild's question, and again after an invalid answer", async () => {
    const relay = entrypoint("relay", (topic: string, ctx) => ctx.runChild(asker, topic));
    await using app = await deploy(
      parentOf((ctx) => ctx.runChild(relay, "price?")),
      [relay],
    );
    const asked = { __interrupt__: [{ value: "price?" }, { wait: { kind: "child" } }] };
    expect(await app.start()).toMatchObject(asked);
    const again = (await app.invoke(new Command({ resume: "cheap" }))) as {
      __interrupt__: { id: string; value: unknown }[];
    };
    expect(again).toMatchObject(asked);
    const [question, wait] = again.__interrupt__;
    expect(wait!.value).toMatchObject({
      rejectedAnswers: { [question!.id]: expect.stringMatching(/^Invalid input: expected number/) },
    });
    expect(await app.invoke(new Command({ resume: 7 }))).toBe(7);
  });

  test("the context of an answer or a retry reaches a grandchild", async () => {
    const login = entrypoint("login", (_: unknown, ctx) => {
      ctx.interrupt("sure?");
      if (ctx.context.token !== "third") throw new Error(`${ctx.context.token} has expired`);
      return ctx.context;
    });
    const relay = entrypoint("relay", (_: unknown, ctx) => ctx.runChild(login, 0, { context: { own: 1 } }));
    await using app = await deploy(
      parentOf((ctx) => ctx.runChild(relay, 0)),
      [relay, login],
    );
    await app.start({ context: { token: "first", dropped: 1 } });
    await expect(app.invoke(new Command({ resume: 1 }), { context: { token: "second" } })).rejects.toThrow(
      "second has expired",
    );
    expect(await app.invoke(null, { context: { token: "third" } })).toEqual({ token: "third", own: 1 });
  });

  test("a later turn answers a child without giving it its own context", async () => {
    const reveal = entrypoint("reveal", (_: unknown, ctx) => ctx.interrupt("sure?") && ctx.context);
    await using app = await deploy(
      parentOf((ctx) => (ctx.previous ? ctx.waitForChild(ctx.previous as ChildHandle) : ctx.startChild(reveal, 0))),
      [reveal],
    );
    await app.start({ context: { token: "mia" } });
    await app.invoke({}, { context: { token: "bo" } });
    expect(await app.invoke(new Command({ resume: 1 }))).toEqual({ token: "mia" });
  });

  testInVirtualTime("new input replaces a child's question, unless a sibling is still working", async (ports) => {
    await using app = await deploy(
      parentOf((ctx, input) =>
        Array.isArray(input) ? Promise.all(input.map((name) => ctx.runChild(name, "?", { concurrency: 1 }))) : input,
      ),
      [],
      { ports },
    );
    await app.invoke(["asker", "asker"], { runId: "r" });
    expect(await app.invoke("never mind")).toBe("never mind");
    await app.untilChildren(["cancelled", "cancelled"]);
    await app.invoke(["asker", "listener"], { runId: "second" });
    expect(await codeOf(app.invoke("never mind"))).toBe("ThreadBusy");
    await app.untilChildren(["interrupted", "interrupted"], "second");
  });

  test("signals wait for a child to consume others, and fail a child that never can", async () => {
    const reader = entrypoint("reader", async (_: unknown, ctx) => {
      for (const _ of range(45)) await ctx.waitForSignal("page");
      return await ctx.waitForSignal("go");
    });
    const feed = async (ctx: NodeRunContext, graph: string) => {
      const child = await ctx.startChild(graph, 0);
      for (const _ of range(45)) await ctx.signalChild(child, "page", "x".repeat(49_000));
      await ctx.signalChild(child, "go", "done");
      return await codeOf(ctx.waitForChild(child));
    };
    await using app = await deploy(
      parentOf(async (ctx) => [await feed(ctx, "reader"), await feed(ctx, "listener")]),
      [reader],
    );
    expect(await app.start()).toEqual(["done", "ResourceExhausted"]);
  });

  test("a child that is deleted while it runs passes the residency audit", async () => {
    const [started, gate] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const busy = entrypoint("busy", () => {
      started.resolve();
      return gate.promise;
    });
    await using app = await deploy(
      parentOf((ctx) => ctx.startChild(busy, 0)),
      [busy],
    );
    using _release = { [Symbol.dispose]: gate.resolve };
    const { runId } = (await app.start({ residency: "eu" })) as ChildHandle;
    await started.promise;
    await deleteThread(app.saver, "t");
    expect(await auditRun(app.saver, runId)).toMatchObject({ status: "gone", problems: [] });
  });

  test("a follow-up run collects a background result", async () => {
    const results: unknown[] = [];
    await using app = await deploy(
      parentOf(async (ctx, input) =>
        input === "collect"
          ? results.push(await ctx.waitForChild(ctx.previous as ChildHandle))
          : ctx.startChild(double, 4, { detached: true, followUp: "collect" }),
      ),
    );
    await app.start();
    await until(
      async () => (await app.saver.listRuns({ threadId: "t", statuses: ["succeeded"], limit: 9 })).length === 2,
      { what: "the follow-up" },
    );
    expect(results).toEqual([8]);
  });

  test("children inherit from their parent, and can only narrow", async () => {
    const inspect = entrypoint("inspect", (_: unknown, { context, user, residency }) => ({ context, user, residency }));
    await using app = await deploy(
      parentOf(async (ctx) => [
        await ctx.runChild(inspect, 0, { context: { b: 2, langgraph_auth_user_id: "eve" }, residency: region }),
        await codeOf(ctx.runChild(inspect, 1, { residency: "us" })),
        await codeOf(ctx.runChild(inspect, 2, { priority: "high" })),
      ]),
      [inspect],
    );
    const inherited = {
      tenant: "acme",
      user: "mia",
      priority: "low",
      key: "k",
      correlationId: "c",
      trace: { traceparent: `00-${"1".repeat(32)}-${"2".repeat(16)}-01` },
    } as const;
    expect(await app.start({ ...inherited, context: { a: 1 }, residency: "eu" })).toEqual([
      { context: { a: 1, b: 2 }, user: "mia", residency: { regions: [region] } },
      "ResidencyViolation",
      "InvalidArgument",
    ]);
    expect((await app.children()).children[0]!.run!.spec).toMatchObject({
      ...inherited,
      parent: { runId: "r", threadId: "t", depth: 1 },
    });
  });

  test("a restricted graph's output returns to an unrestricted parent only on request", async () => {
    const restricted = new StateGraph({ n: Annotation<number>() })
      .addNode("set", () => ({ n: 1 }))
      .addEdge(START, "set")
      .compile({ name: "restricted", residency: "eu" });
    await using app = await deploy(
      parentOf(async (ctx) => [
        await codeOf(ctx.runChild(restricted, {})),
        await ctx.runChild(restricted, {}, { residency: "eu" }),
      ]),
      [restricted],
    );
    expect(await app.start()).toEqual(["ResidencyViolation", { n: 1 }]);
  });

  test("children share the parent's budget", async () => {
    const agent = createReactAgent({ name: "spender", llm: scriptedModel(["ok"]), tools: [] });
    const ask = (ctx: NodeRunContext) =>
      ctx.runChild(agent, { messages: [{ role: "user", content: "hi" }] }, { concurrency: 1 }).then(() => "ok");
    await using app = await deploy(
      parentOf((ctx) => Promise.all(range(2).map(() => codeOf(ask(ctx))))),
      [agent],
    );
    expect(await app.start({ budget: { tokens: 1 } })).toEqual(["ok", "BudgetExceeded"]);
  });

  test.each(["budget", "chainLimits"])("the parent's agent counts a plain node's child against %s", async (option) => {
    const agent = createReactAgent({ name: "spender", llm: scriptedModel(["ok"]), tools: [] });
    const input = { messages: [{ role: "user" as const, content: "hi" }] };
    const parent = parentOf(async (ctx) => {
      await ctx.runChild(agent, input);
      return codeOf(ctx.invoke(agent, input).then(() => "ok"));
    });
    const limit = (tokens: number) =>
      option === "budget" ? { budget: { tokens } } : { chainLimits: { budget: { tokens } } };
    await using app = await deploy(parent, [agent]);
    expect(await app.start(limit(1))).toBe("BudgetExceeded");
    expect(await app.invoke({}, limit(10_000))).toBe("ok");
    if (option === "budget") expect(await parent.invoke({}, limit(1))).toBe("BudgetExceeded");
  });

  test("an agent inside a child counts towards the budget", async () => {
    const agent = createReactAgent({ name: "spender", llm: scriptedModel(["ok"]), tools: [] });
    const wrapper = entrypoint("wrapper", (content: string, ctx) =>
      ctx.invoke(agent, { messages: [{ role: "user", content }] }).then(() => "ok"),
    );
    await using app = await deploy(
      parentOf(async (ctx) => [await ctx.runChild(wrapper, "a"), await codeOf(ctx.runChild(wrapper, "b"))]),
      [wrapper],
    );
    expect(await app.start({ budget: { tokens: 1 } })).toEqual(["ok", "BudgetExceeded"]);
  });

  test.each([{}, { timeoutMs: 60_000 }])("a tool runs a child (%o)", async (policies) => {
    const twice = tool({
      name: "twice",
      description: "Doubles.",
      input: z.object({}),
      execute: (_, ctx) => ctx.runChild(double, 617),
      ...policies,
    });
    await using app = await deploy(
      createReactAgent({ name: "parent", llm: scriptedModel([toolCall("twice", {}), "done"]), tools: [twice] }),
    );
    expect(JSON.stringify(await app.invoke({ messages: [{ role: "user", content: "go" }] }))).toContain(":1234");
  });

  test("endless recursion stops at the depth limit", async () => {
    await using app = await deploy(parentOf((ctx) => ctx.runChild("parent", 0)));
    await expect(app.start()).rejects.toThrow("depth of at most 8");
  });

  testInVirtualTime("deleting the parent's thread deletes its tree", async (ports) => {
    await using app = await deploy(
      parentOf((ctx) => ctx.runChild(middle, "x".repeat(5_000))),
      [],
      { ports },
    );
    await app.start({ onWait: "return" });
    await app.untilChildren(["interrupted"]);
    await app.untilChildren(["interrupted"], (await app.children()).children[0]!.runId);
    await deleteThread(app.saver, "t");
    expect(await app.saver.listRuns({ limit: 9 })).toEqual([]);
    // A supervisor that was appending at that moment deletes its own segment.
    await until(async () => (await app.saver.listDocuments({ prefix: "child/", limit: 1 })).length === 0, {
      what: "the logs to be deleted",
    });
  });
});

test("a fan-out neither fails on a small queue nor keeps another tenant out", async () => {
  const order: unknown[] = [];
  const gate = Promise.withResolvers<void>();
  const work = entrypoint("work", async (n: number) => void (order.push(n) && (await gate.promise)));
  await using app = await deploy(
    parentOf((ctx, input) =>
      input === "small" ? order.push(input) : Promise.all(range(40).map((n) => ctx.runChild(work, n))),
    ),
    [work],
    { queue: { max: 4 } },
  );
  const large = app.start({ tenant: "acme" });
  await until(() => order.length > 0, { what: "the first child" });
  const small = app.invoke("small", { threadId: "other", runId: "small", tenant: "globex" });
  await until(() => app.saver.getRun("small"), { what: "the other tenant's admission" });
  gate.resolve();
  expect(await small).toBeLessThan(5);
  expect(await large).toHaveLength(40);
});

test.each(["r", "acme/r"])("only its own tenant can use the ID in the handle of a child of %s", async (runId) => {
  await using app = await deploy(parentOf((ctx) => ctx.startChild(listener, 0)));
  const runsOf = (tenant: string) => scopeRunsToTenant(app.service!, tenant, systemPorts.ids);
  const stored = `acme/${runId}`;
  const handle = (await app.start({ runId: stored, threadId: stored, tenant: "acme" })) as ChildHandle;
  await app.untilChildren(["interrupted"], stored);
  expect(await codeOf(runsOf("globex").cancel(handle.runId))).toBe("NotFound");
  const view = await runsOf("acme").get(handle.runId);
  expect(await runsOf("acme").get(view.runId)).toEqual(view);
  await runsOf("acme").cancel(handle.runId);
  await app.untilChildren(["cancelled"], stored);
});

test("a pool that alone serves a graph runs it in the parent's zone, on an encrypted store", async () => {
  const stores = { eu: new MemoryStore(), us: new MemoryStore() };
  const open = (zone: "eu" | "us") => new MemorySaver({ store: stores[zone], zone, region: `${zone}-west-1` });
  const seal = (zone: "eu" | "us") => encrypted(open(zone), { keys: ring(oldKey) });
  const where = entrypoint("where", (_: string, ctx) => ctx.config.pool);
  const parent = parentOf((ctx) => ctx.runChild(where, "SECRET"));
  const pool = (zone: "eu" | "us", { plan }: Graph) => ({
    graphs: [plan],
    saver: seal(zone),
    region: `${zone}-west-1`,
    config: { pool: zone },
  });
  await using cluster = await InProcessCluster.start([], {
    workers: 3,
    worker: { region },
    perWorker: [pool("eu", parent), pool("us", where), pool("eu", where)],
    saver: () => new RegionalSaver({ eu: seal("eu"), us: seal("us") }),
  });
  expect(await cluster.asClient(new CompiledGraph(parent.plan, { region })).invoke({}, { threadId: "eu::t" })).toBe(
    "eu",
  );
  const logOf = (zone: "eu" | "us") => open(zone).listDocuments({ prefix: "child/", limit: 99 });
  expect(await logOf("us")).toEqual([]);
  expect(new Set((await logOf("eu")).map(({ value }) => Buffer.from(value).includes("SECRET")))).toEqual(
    new Set([false]),
  );
  await deleteThread(cluster.saver, "eu::t");
  expect([await logOf("eu"), await cluster.saver.listRuns({ limit: 9 })]).toEqual([[], []]);
});

test.each([
  ["answer", "eu"],
  ["answer", "ResidencyViolation"],
  ["signal", "eu"],
  ["signal", "ResidencyViolation"],
])("the %s of a parent that has become an EU run does not reach a US worker (%s)", async (how, expected) => {
  const store = new MemoryStore();
  const receivers: unknown[] = [];
  const where = entrypoint("where", async (_: unknown, ctx) => {
    await (how === "answer" ? ctx.interrupt("?") : ctx.waitForSignal("go"));
    return receivers.push(ctx.config.pool) && ctx.config.pool;
  });
  const parent = parentOf(async (ctx) => {
    const child = await ctx.startChild(where, 0);
    if (how === "signal") await ctx.signalChild(child, "go", ctx.interrupt("?"));
    return await codeOf(ctx.waitForChild(child));
  });
  const pool = (zone: string, ...graphs: Graph[]) => ({
    graphs: graphs.map(({ plan }) => plan),
    region: `${zone}-west-1`,
    config: { pool: zone },
  });
  await using cluster = await InProcessCluster.start([], {
    workers: 2,
    worker: { region },
    perWorker: [pool("eu", parent, expected === "eu" ? where : echo), pool("us", where)],
    saver: () => new MemorySaver({ store, region }),
  });
  const graph = cluster.asClient(new CompiledGraph(parent.plan, { region }));
  await graph.invoke({}, { threadId: "t" });
  const paused = () => cluster.saver.listRuns({ statuses: ["interrupted"], limit: 9 });
  await until(async () => (await paused()).some(({ spec }) => spec.parent), { what: "the child's pause" });
  expect(await graph.invoke(new Command({ resume: "personal data" }), { threadId: "t", residency: "eu" })).toBe(
    expected,
  );
  expect(receivers).not.toContain("us");
});

test("a thread cannot be copied in a step whose children the copy would repeat", async () => {
  const nested = entrypoint("nested", (_: unknown, ctx) => ctx.runChild(asker, "?"));
  const parent = new StateGraph({ n: Annotation<number>() })
    .addNode("call", async (_, ctx) => ({
      n: ((await ctx.invoke(nested, 0)) as number) + ctx.interrupt<number>("more?"),
    }))
    .addNode("confirm", (_, ctx) => void ctx.interrupt("sure?"))
    .addEdge(START, "call")
    .addEdge("call", "confirm")
    .compile({ name: "parent" });
  await using app = await deploy(parent);
  const copy = () => codeOf(copyThread(app.saver, "t", { threadId: "copy" }));
  await app.start();
  for (const resume of [1, 2]) {
    expect([await copy(), await codeOf(exportThread(app.saver, "t").next())]).toEqual([
      "FailedPrecondition",
      "FailedPrecondition",
    ]);
    await app.invoke(new Command({ resume }));
  }
  await copy();
  expect(await app.invoke(new Command({ resume: true }), { threadId: "copy" })).toEqual({ n: 3 });
});

test("a retried child gets the signal that could not be sent to it", async () => {
  await using app = await deploy(
    parentOf(async (ctx) => {
      const child = await ctx.startChild(listener, 0);
      await ctx.signalChild(child, "go", ctx.interrupt("?"));
      return await ctx.waitForChild(child);
    }),
  );
  await app.start();
  await app.untilChildren(["interrupted"]);
  const outage = vi.spyOn(app.cluster.coordinator, "checkPlaceable").mockImplementation(({ parent, residency }) => {
    if (parent && residency) throw new AgentmaticError("ResidencyViolation", "no worker is in the EU");
  });
  expect(await codeOf(app.invoke(new Command({ resume: "hello" }), { residency: "eu" }))).toBe("ResidencyViolation");
  outage.mockRestore();
  expect(await app.invoke(null)).toBe("hello");
});

test("checkCrashes covers a parent and its child's question", async () => {
  const graph = parentOf(async (ctx) => ctx.runChild(double, await ctx.runChild(asker, "?")));
  expect(await checkCrashes({ graph, input: {}, answers: [21], ports: virtualPorts })).toMatchObject({ values: 42 });
});

test("a graph without a checkpointer runs children that ask no questions", async () => {
  expect(await parentOf((ctx) => Promise.all(range(3).map((n) => ctx.runChild(double, n)))).invoke(0)).toEqual([
    0, 2, 4,
  ]);
  await expect(parentOf((ctx) => ctx.runChild(asker, "?")).invoke(0)).rejects.toThrow("checkpointer");
});

test.each([
  [{ concurrency: 0 }, "concurrency"],
  [{ timeoutMs: 1 }, "timeout"],
  [{ detached: "yes" }, "detached"],
  [{ budget: { tokens: -1 } }, "budget.tokens"],
])("rejects the options %o", async (options, field) => {
  await expect(parentOf((ctx) => ctx.runChild(double, 1, options as never)).invoke(0)).rejects.toMatchObject({
    cause: { code: "InvalidArgument", message: expect.stringContaining(field) },
  });
});

describe("in virtual time", () => {
  const hour = 3_600_000;
  const sleeper = entrypoint("sleeper", (ms: number, ctx) => ctx.sleep(ms).then(() => ms));
  async function start(body: (ctx: NodeRunContext) => unknown, others: object = {}) {
    const [ports, checkpointer] = [virtualPorts(), new MemorySaver()];
    const children = { sleeper, listener, middle, double, echo, asker, ...others };
    const { graphs } = await inApp({ ...children, parent: parentOf(body) }, checkpointer, ports);
    return { graph: graphs.parent, ports, checkpointer };
  }
  async function run(body: (ctx: NodeRunContext) => unknown, config: InvokeConfig = {}, others?: object) {
    const { graph, ports } = await start(body, others);
    return await ports.settle(graph.invoke(0, { threadId: "t", ...config }));
  }

  test("deadlines end paused children", async () => {
    expect(await run((ctx) => codeOf(ctx.runChild(listener, 0, { timeout: hour })))).toBe("DeadlineExceeded");
    await expect(run((ctx) => ctx.runChild(middle, 0), { timeout: hour })).rejects.toMatchObject({
      code: "DeadlineExceeded",
    });
  });

  // A worker that executes a child for hours would send too many heartbeats.
  const limitMs = 200_000;
  test.each([{ timeout: limitMs }, { chainLimits: { timeoutMs: limitMs } }])(
    "%j ends attached children, and one retry continues them",
    async (limit) => {
      const [ports, checkpointer] = [virtualPorts(), new MemorySaver()];
      const busy = entrypoint("busy", (ms: number, ctx) => sleep(ports.timers, ms, ctx.signal).then(() => ms));
      const parent = parentOf((ctx) =>
        Promise.all([
          ctx.runChild(busy, 1.01 * limitMs, { detached: true }),
          ctx.runChild(busy, 1.02 * limitMs),
          ctx.runChild(sleeper, 2 * limitMs),
        ]),
      );
      const graph = (await inApp({ parent, busy, sleeper }, checkpointer, ports)).graphs.parent;
      expect(await codeOf(ports.settle(graph.invoke(0, { threadId: "t", runId: "r", ...limit })))).toBe(
        "DeadlineExceeded",
      );
      await ports.advance(limitMs / 2);
      const { counts } = await listChildren(checkpointer, (await checkpointer.getRun("r"))!.spec, { limit: 9 }, ports);
      expect(counts).toMatchObject({ unfinished: 0, succeeded: 1 });
      expect(await ports.settle(graph.invoke(null, { threadId: "t", chainLimits: {} }))).toHaveLength(3);
    },
  );

  test("the parent's timeout spans its tasks, cannot be caught, and ignores the loser of a race", async () => {
    const limit = { timeout: hour };
    const inTasks = async (ctx: NodeRunContext) => {
      for (const _ of range(3)) await ctx.task("each", () => ctx.runChild(sleeper, 0.9 * hour));
    };
    expect(await codeOf(run(inTasks, limit))).toBe("DeadlineExceeded");
    const busy = entrypoint("busy", (_: unknown, ctx) => sleep(ctx.ports.timers, 2 * hour, ctx.signal));
    expect(await codeOf(run((ctx) => ctx.runChild(busy, 0).catch(() => "caught"), limit, { busy }))).toBe(
      "DeadlineExceeded",
    );
    const race = (ctx: NodeRunContext) => Promise.race([ctx.runChild(sleeper, 0.6 * hour), ctx.runChild(listener, 0)]);
    expect(await run((ctx) => Promise.all([ctx.runChild(sleeper, 0.55 * hour), race(ctx)]), limit)).toHaveLength(2);
    expect(
      await run(
        (ctx) =>
          race(ctx)
            .then(() => ctx.sleep(3 * hour))
            .then(() => "ok"),
        limit,
      ),
    ).toBe("ok");
  });

  test("a wake does not start the parent's timeout again, but its own sleep does", async () => {
    const inTurn = (ctx: NodeRunContext) =>
      Promise.all(range(3).map(() => ctx.runChild(sleeper, hour / 2, { concurrency: 1 })));
    expect(await codeOf(run(inTurn, { timeout: hour }))).toBe("DeadlineExceeded");
    const withSleeps = async (ctx: NodeRunContext) => {
      for (const _ of range(3)) await ctx.sleep(await ctx.runChild(sleeper, hour / 2));
      return "ok";
    };
    expect(await run(withSleeps, { timeout: hour })).toBe("ok");
  });

  describe("with a day between a question and its answer", () => {
    const relay = entrypoint("relay", (name: string, ctx) => ctx.runChild(name, "?"));
    async function answerLate(
      body: (ctx: NodeRunContext) => unknown,
      config: InvokeConfig,
      answers = [7],
      others = {},
    ) {
      const { graph, ports } = await start(body, { relay, ...others });
      await ports.settle(graph.invoke(0, { threadId: "t", ...config }));
      await ports.advance(24 * hour);
      for (const resume of answers) await ports.settle(graph.invoke(new Command({ resume }), { threadId: "t" }));
      return (await graph.getState({ threadId: "t" }))?.values;
    }

    test("the parent's timeout ends neither the child that asks nor those queued behind it", async () => {
      const body = (ctx: NodeRunContext) =>
        Promise.all(["asker", "echo"].map((name) => ctx.runChild(relay, name, { concurrency: 1 })));
      expect(await answerLate(body, { timeout: hour })).toEqual([7, "?"]);
    });

    test("the question's own timeout gives its default answer", async () => {
      const patient = entrypoint("patient", (_: unknown, ctx) =>
        ctx.interrupt("?", { timeoutMs: 2 * hour, onTimeout: 1 }),
      );
      expect(
        await answerLate((ctx) => ctx.runChild(relay, patient.plan.name), { timeout: hour }, [], { patient }),
      ).toBe(1);
    });

    test("the parent's timeout starts again at the answer", async () => {
      const stuck = entrypoint("stuck", (_: unknown, ctx) => ctx.interrupt("?") && ctx.waitForSignal("never"));
      expect(await codeOf(answerLate((ctx) => ctx.runChild(stuck, 0), { timeout: hour }, [7], { stuck }))).toBe(
        "DeadlineExceeded",
      );
    });

    test("the parent's timeout starts again at a default answer", async () => {
      const stuck = entrypoint(
        "stuck",
        (_: unknown, ctx) => ctx.interrupt("?", { timeoutMs: hour, onTimeout: 1 }) && ctx.waitForSignal("never"),
      );
      const { graph, ports, checkpointer } = await start((ctx) => ctx.runChild(stuck, 0), { stuck });
      await ports.settle(graph.invoke(0, { threadId: "t", timeout: hour }));
      await ports.advance(24 * hour);
      expect(await checkpointer.listRuns({ threadId: "t", statuses: ["failed"], limit: 9 })).toMatchObject([
        { state: { outcome: { error: { code: "DeadlineExceeded" } } } },
      ]);
    });

    test("a sibling can wait for that answer", async () => {
      const body = async (ctx: NodeRunContext) => {
        const sibling = await ctx.startChild(listener, 0);
        await ctx.signalChild(sibling, "go", await ctx.runChild(asker, "?"));
        return await ctx.waitForChild(sibling);
      };
      expect(await answerLate(body, { timeout: hour })).toBe(7);
    });

    test("the child's own timeout covers the question, and does not start again", async () => {
      const slow = entrypoint("slow", (_: unknown, ctx) =>
        ctx.sleep(ctx.interrupt<number>("?") * hour).then(() => "ok"),
      );
      const within = (hours: number) => (ctx: NodeRunContext) =>
        codeOf(ctx.runChild(slow, 0, { timeout: hours * hour }));
      expect(await answerLate(within(1), {}, [], { slow })).toBe("DeadlineExceeded");
      expect(await answerLate(within(30), {}, [7], { slow })).toBe("DeadlineExceeded");
      expect(await answerLate(within(32), {}, [7], { slow })).toBe("ok");
    });
  });

  test("a race does not wait for its loser, and a child runs beside a sleep", async () => {
    expect(await run((ctx) => Promise.race([ctx.runChild(listener, 0), ctx.runChild(sleeper, 1_000)]))).toBe(1_000);
    expect(await run((ctx) => Promise.all([ctx.sleep(hour), ctx.runChild(double, 1)]))).toEqual([undefined, 2]);
  });

  test("a task can use the result of a task that waits for a child", async () => {
    const chained = (ctx: NodeRunContext) => {
      const first = ctx.task("first", () => ctx.runChild(sleeper, 1_000));
      return ctx.task("second", async () => (await first) + 1);
    };
    expect(await run(chained)).toBe(1_001);
  });

  test("slow children cause few replays", async () => {
    let executions = 0;
    await run(
      (ctx) => ++executions && Promise.all(range(60).map(() => ctx.runChild(sleeper, 10_000, { concurrency: 1 }))),
    );
    expect(executions).toBeLessThan(10);
  });

  test("a child whose input changes on replay is not started again", async () => {
    let n = 0;
    const replayed = (options?: { id: string }) =>
      run(async (ctx) => (await Promise.all([ctx.runChild(double, ++n, options), ctx.sleep(hour)]))[0]);
    expect(await replayed({ id: "once" })).toBe(2);
    n = 0;
    expect(await replayed()).toBe(2);
  });
});

test.each([ThreadExpiry, RunExpiry])(
  "$name keeps a parent until its children have ended, and then deletes them",
  async (Expiry) => {
    await using app = await deploy(
      parentOf((ctx, input) =>
        Array.isArray(input) ? input[0] && ctx.signalChild(input[0], "go") : ctx.startChild(listener, 0),
      ),
    );
    const sweep = (days: number) => {
      const clock = { monotonicMs: () => 0, wallMs: () => Date.now() + days * 86_400_000 };
      return new Expiry(app.saver, { ttlMs: 1_000, ports: { ...systemPorts, clock } }).sweep();
    };
    const handle = (await app.start()) as ChildHandle;
    await app.invoke([]);
    await app.untilChildren(["interrupted"]);
    await sweep(1);
    await app.invoke([handle]);
    await until(async () => (await app.children()).counts.succeeded === 1, { what: "the child" });
    await sweep(2);
    expect(await app.saver.listRuns({ threadId: handle.threadId, limit: 9 })).toEqual([]);
    expect(await app.saver.listDocuments({ prefix: "child/", limit: 9 })).toEqual([]);
  },
);
