/** Subgraphs that a node calls with `graph.invoke()`, which finds the parent through the async context. */
import { afterAll, describe, expect, it } from "vitest";
import { z } from "zod";
import { installAsyncContext } from "../../../../src/engine/graph/nodes/node-context.ts";
import {
  Annotation,
  Command,
  type CompiledGraph,
  type InvokeConfig,
  MemorySaver,
  type NodeContext,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { invalidField, mentioning, nodeFailedWith } from "../../../support/error-matchers.ts";
import { settle, virtualPorts, watched } from "../../../unit/engine/policy/async-helpers.ts";
import { checkpointerModes, collect, listChannel, thread } from "../helpers.ts";

afterAll(() => installAsyncContext(undefined as never));

const channels = { answer: Annotation<string>() };
type Node = (state: unknown, ctx: NodeContext) => unknown;

function singleNodeGraph(run: Node, options: Parameters<StateGraph<typeof channels>["compile"]>[0] = {}) {
  return new StateGraph(channels)
    .addNode("n", run as never)
    .addEdge(START, "n")
    .compile(options);
}

describe.each(checkpointerModes)("$mode", ({ compileOptions }) => {
  const echoUser = singleNodeGraph((_state, ctx) => ({ answer: `${ctx.context.user}` }), { name: "echo-user" });
  const hangs = singleNodeGraph(async () => await new Promise(() => undefined), { name: "hangs" });
  const invokeAsSubgraph = (inner: CompiledGraph<typeof channels>, config?: InvokeConfig) =>
    singleNodeGraph(() => inner.invoke({}, config), { name: "outer", ...compileOptions() }).invoke(
      {},
      { ...thread, context: { user: "Ann" } },
    );

  it("inherits the parent's context unless one is passed", async () => {
    expect((await invokeAsSubgraph(echoUser, { context: { user: "Bob" } })).answer).toBe("Bob");
    expect((await invokeAsSubgraph(echoUser, { configurable: { user: "Bob" } })).answer).toBe("Bob");
    expect((await invokeAsSubgraph(echoUser)).answer).toBe("Ann");
    expect((await invokeAsSubgraph(echoUser, { context: { x: 1 } })).answer).toBe("undefined");
  });

  it("merges configurable into the parent's context", async () => {
    const both = singleNodeGraph((_state, { configurable: { user, x } }) => ({ answer: `${user} ${x}` }), {
      name: "both",
    });
    expect((await invokeAsSubgraph(both, { configurable: { x: 1 } })).answer).toBe("Ann 1");
    expect((await invokeAsSubgraph(both, { configurable: { x: 1 }, context: { user: "Bob" } })).answer).toBe("Bob 1");
    expect((await invokeAsSubgraph(both, { configurable: { x: 1 }, context: {} })).answer).toBe("undefined 1");
  });

  it("validates the passed context without an unhandled rejection", async () => {
    const contextSchema = z.object({ user: z.string() });
    const strict = new StateGraph(channels, { context: contextSchema })
      .addNode("n", (_state, ctx) => ({ answer: `${ctx.context.user}` }))
      .addEdge(START, "n")
      .compile({ name: "strict" }) as unknown as typeof echoUser;
    expect((await invokeAsSubgraph(strict, { context: { user: "Bob" } })).answer).toBe("Bob");
    await expect(invokeAsSubgraph(strict, { context: { user: 7 } })).rejects.toThrow(
      nodeFailedWith(invalidField("context.user")),
    );
    await expect(invokeAsSubgraph(strict, { configurable: { user: 7 } })).rejects.toThrow(
      nodeFailedWith(invalidField("context.user")),
    );
  });

  it.each<InvokeConfig>([
    { maxConcurrency: 2 },
    { budget: { tokens: 9 } },
    { maxSteps: 9 },
    { configurable: {} },
    { configurable: { x: 1 } },
  ])("prefers the parent's context to schema defaults when called with %j", async (config) => {
    const contextSchema = z.object({ user: z.string().default("nobody") });
    const lax = new StateGraph(channels, { context: contextSchema })
      .addNode("n", (_state, ctx) => ({ answer: ctx.context.user }))
      .addEdge(START, "n")
      .compile({ name: "lax" }) as unknown as typeof echoUser;
    expect((await invokeAsSubgraph(lax, config)).answer).toBe("Ann");
  });

  it("validates maxConcurrency and budget", async () => {
    await expect(invokeAsSubgraph(echoUser, { maxConcurrency: 0 })).rejects.toThrow(
      nodeFailedWith(invalidField("maxConcurrency")),
    );
    await expect(invokeAsSubgraph(echoUser, { budget: { tokens: -1 } })).rejects.toThrow(
      nodeFailedWith(invalidField("budget.tokens")),
    );
  });

  it("applies timeout, signal and maxSteps to the subgraph only", async () => {
    await expect(invokeAsSubgraph(hangs, { timeout: 10 })).rejects.toMatchObject({ code: "DeadlineExceeded" });
    const controller = new AbortController();
    const caught = singleNodeGraph(async () => {
      const end = hangs.invoke({}, { signal: controller.signal });
      controller.abort();
      return { answer: await end.then(String, (thrown) => thrown.code) };
    }, compileOptions());
    expect((await caught.invoke({}, thread)).answer).toBe("Cancelled");
    const endlessLoop = new StateGraph(channels)
      .addNode("n", () => ({}))
      .addEdge(START, "n")
      .addEdge("n", "n")
      .compile({ name: "round" });
    await expect(invokeAsSubgraph(endlessLoop, { maxSteps: 3 })).rejects.toMatchObject({
      code: "StepLimit",
      message: mentioning("round", 3),
    });
  });

  it("a cached node abandoned by a failed subgraph does not block later runs", async () => {
    const { clock, ports } = virtualPorts();
    let calls = 0;
    let fails = true;
    const inner = new StateGraph(channels)
      .addNode("look", () => (++calls === 1 ? new Promise<never>(() => {}) : { answer: `call ${calls}` }), {
        cachePolicy: { keyFunc: () => "same" },
      })
      .addNode("fail", () => {
        if (fails) throw new Error("down");
      })
      .addEdge(START, "look")
      .addEdge(START, "fail")
      .compile({ name: "inner" });
    const graph = singleNodeGraph(() => inner.invoke({}, { maxSteps: 9 }), {
      ...compileOptions(),
      ports: { ...systemPorts, ...ports },
    });
    const first = watched(graph.invoke({}, { threadId: "first" }));
    await settle();
    await clock.advance(1_000);
    await settle();
    expect(first.state).toBe("rejected");
    fails = false;
    expect(await graph.invoke({}, { threadId: "second" })).toEqual({ answer: "call 2" });
  });

  it.each(["runId", "durability", "interruptBefore", "residency"] as const)("rejects the %s option", async (field) => {
    const config = { runId: "r", durability: "exit", interruptBefore: ["n"], residency: "eu" } as const;
    await expect(invokeAsSubgraph(echoUser, { [field]: config[field] })).rejects.toMatchObject({
      cause: { code: "Unsupported", details: { field } },
    });
  });

  it("starts an independent run if called from a timer or promise after the node has finished", async () => {
    const gate = Promise.withResolvers<void>();
    const late = Promise.withResolvers<unknown>();
    const graph = new StateGraph(channels)
      .addNode(
        "first",
        () =>
          void gate.promise
            .then(() => echoUser.invoke({}, { context: { user: "Eve" } }))
            .then(late.resolve, late.reject),
      )
      .addNode("second", async () => {
        gate.resolve();
        await late.promise;
      })
      .addEdge(START, "first")
      .addEdge("first", "second")
      .compile(compileOptions());
    await graph.invoke({}, thread);
    expect(await late.promise).toEqual({ answer: "Eve" });
    const after = Promise.withResolvers<unknown>();
    await singleNodeGraph(
      () => void setTimeout(() => echoUser.invoke({}).then(after.resolve, after.reject)),
      compileOptions(),
    ).invoke({}, thread);
    expect(await after.promise).toEqual({ answer: "undefined" });
  });
});

it("aborting a subgraph's own signal fails the parent run instead of cancelling it", async () => {
  const checkpointer = new MemorySaver();
  const slow = singleNodeGraph(async () => await new Promise(() => undefined), { name: "slow" });
  const graph = singleNodeGraph(() => slow.invoke({}, { signal: AbortSignal.abort() }), { checkpointer });
  const message = mentioning("n", "slow", "signal");
  await expect(graph.invoke({}, { ...thread, runId: "r" })).rejects.toMatchObject({ message });
  expect((await checkpointer.getRun("r"))?.state.status).toBe("failed");
});

describe("threads", () => {
  const deadlock = { cause: { code: "FailedPrecondition", details: { field: "threadId", node: "n" } } };

  it("rejects an invoke on the node's own thread, which would deadlock", async () => {
    const checkpointer = new MemorySaver();
    const inner = singleNodeGraph(() => ({ answer: "inner" }), { name: "inner", checkpointer });
    const outer = (threadId: string) =>
      singleNodeGraph(() => inner.invoke({}, { threadId }), { name: "outer", checkpointer }).invoke(
        {},
        { threadId: "t" },
      );
    await expect(outer("t")).rejects.toMatchObject(deadlock);
    expect((await outer("u")).answer).toBe("inner");
    const elsewhere = singleNodeGraph(() => ({ answer: "elsewhere" }), {
      name: "inner",
      checkpointer: new MemorySaver(),
    });
    const parent = singleNodeGraph(() => elsewhere.invoke({}, thread), { name: "outer", checkpointer });
    expect((await parent.invoke({}, { threadId: "v" })).answer).toBe("elsewhere");
    expect((await parent.invoke({}, thread)).answer).toBe("elsewhere");
  });

  it("rejects stream() on the node's own thread, but queues start()", async () => {
    const checkpointer = new MemorySaver();
    const next = singleNodeGraph(() => ({ answer: "next" }), { name: "next", checkpointer });
    const streams = singleNodeGraph(async () => void (await collect(next.stream({}, thread))), { checkpointer });
    await expect(streams.invoke({}, thread)).rejects.toMatchObject(deadlock);
    const ends: Promise<unknown>[] = [];
    const starts = singleNodeGraph(
      async () => {
        ends.push((await next.start({}, thread, [])).end);
        return { answer: "first" };
      },
      { checkpointer },
    );
    expect((await starts.invoke({}, { threadId: "t" })).answer).toBe("first");
    await Promise.all(ends);
    expect((await next.getState(thread))?.values.answer).toBe("next");
  });

  it("rejects running or branching from a subgraph checkpoint", async () => {
    const inner = singleNodeGraph((_state, ctx) => ({ answer: ctx.interrupt("?") }), { name: "inner" });
    const graph = new StateGraph(channels)
      .addNode("inner", inner)
      .addEdge(START, "inner")
      .compile({ checkpointer: new MemorySaver() });
    await graph.invoke({}, thread);
    const state = (await graph.getState(thread, { subgraphs: true }))?.tasks[0]?.state;
    const [past] = await collect(graph.getStateHistory((state as { config: object }).config));
    const unsupported = { code: "Unsupported", details: { field: "configurable.checkpoint_ns" } };
    await expect(graph.invoke(null, past!.config)).rejects.toMatchObject(unsupported);
    await expect(graph.branch(past!.config, "u")).rejects.toMatchObject(unsupported);
  });
});

describe("invalid resume values", () => {
  const ask = (_state: unknown, ctx: NodeContext) => ({
    log: [`${ctx.node} ${ctx.interrupt(ctx.node, { schema: z.number() })}`],
  });
  const both = new StateGraph({ log: listChannel() })
    .addNode({ a: ask, b: ask })
    .addEdge(START, "a")
    .addEdge(START, "b")
    .compile({ name: "both" });
  const single = (name: string) =>
    new StateGraph({ log: listChannel() }).addNode(name, ask).addEdge(START, name).compile({ name });

  it.each([
    ["one subgraph", both],
    [
      "two parallel subgraphs",
      async (_state: unknown, ctx: NodeContext) => {
        const ends = await Promise.all(["a", "b"].map((name) => ctx.invoke(single(name), {})));
        return { log: (ends as { log: string[] }[]).flatMap(({ log }) => log) };
      },
    ],
  ])("leave all interrupts of %s pending", async (_what, node) => {
    const graph = new StateGraph({ log: listChannel() })
      .addNode("sub", node as typeof both)
      .addEdge(START, "sub")
      .compile({ checkpointer: new MemorySaver() });
    const { __interrupt__: open = [] } = await graph.invoke({}, thread);
    const [a, b] = open.map(({ id }) => id) as [string, string];
    await expect(graph.invoke(new Command({ resume: { [a]: "x", [b]: "y" } }), thread)).rejects.toThrow(
      invalidField(`resume.${a}`),
    );
    expect((await graph.getState(thread))?.interrupts.map(({ id }) => id)).toEqual([a, b]);
    expect((await graph.invoke(new Command({ resume: { [a]: 1 } }), thread)).__interrupt__).toMatchObject([{ id: b }]);
    expect((await graph.invoke(new Command({ resume: { [b]: 2 } }), thread)).log).toEqual(["a 1", "b 2"]);
  });
});
