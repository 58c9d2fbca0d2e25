/** With only a checkpointer, a run executes on the graph object that was called, and nothing works without a caller. */

import { AsyncLocalStorage } from "node:async_hooks";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import {
  Agent,
  AgentmaticError,
  Command,
  createReactAgent,
  MemorySaver,
  type NodeRunContext,
  type Ports,
  raceWaits,
  tool,
  workflow,
} from "../../../../src/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { checkCrashes, scriptedModel, toolCall, virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { abandonWaits, untilPause } from "../../../support/runs/until-pause.ts";

type Program = (ctx: NodeRunContext, input: string) => unknown;

const thread = { threadId: "t" };
const needsApp = errorWith("FailedPrecondition", { reason: "needs-app" }, "createApp({ graphs: { main, child }");
const request = new AsyncLocalStorage<string>();

function setUp() {
  const [store, ports] = [new MemoryStore(), virtualPorts()];
  const saver = new MemorySaver({ store });
  const define = (program: Program, options: { checkpointer?: MemorySaver; ports?: Ports } = {}) =>
    workflow({ name: "report", checkpointer: saver, ports, ...options }, (input: string, ctx) => program(ctx, input));
  return {
    ports,
    saver,
    define,
    listDocuments: async (prefix: string) => (await saver.listDocuments({ prefix, limit: 99 })).map(({ key }) => key),
    resultOf: async (threadId = "t"): Promise<unknown> => (await define(() => {}).getState({ threadId }))?.values,
    /** Defines a graph in a process whose timers stop at `kill`, and with them its lease and its followers. */
    defineMortal(program: Program) {
      const death = new AbortController();
      const after = (ms: number, run: () => void) => ports.timers.after(ms, () => death.signal.aborted || run());
      const own = { checkpointer: new MemorySaver({ store }), ports: { ...ports, timers: { after, virtual: true } } };
      return { graph: define(program, own), kill: () => death.abort() };
    },
  };
}

const sleepThen =
  (result: () => unknown, ms = 60_000): Program =>
  async (ctx) => {
    ctx.writer("started");
    await ctx.sleep(ms);
    ctx.writer("woken");
    return result();
  };
const awaitSignal =
  (owner: string): Program =>
  async (ctx) =>
    `${await ctx.waitForSignal("go")} for ${owner}`;
const hang = () => new Promise<never>(() => undefined);

describe("a call follows its own run", () => {
  test("graphs of one name on one saver each continue their own sleep, question and error", async () => {
    const { ports, define } = setUp();
    const graphs = ["a", "b"].map((tenant) =>
      define(async (ctx) => {
        await ctx.sleep(60_000);
        if (ctx.interrupt("fail?")) throw new RangeError(tenant);
        return tenant;
      }),
    );
    await ports.settle(Promise.all(graphs.map((graph, index) => graph.invoke("", { threadId: `t${index}` }))));
    expect(await graphs[0]!.invoke(new Command({ resume: false }), { threadId: "t0" })).toBe("a");
    const failed = graphs[1]!.invoke(new Command({ resume: true }), { threadId: "t1" });
    await expect(failed).rejects.toHaveProperty("cause", new RangeError("b"));
  });

  test("a sleep, a signal wait and held input keep the async context of their call", async () => {
    const { ports, define } = setUp();
    const graph = define(async (ctx, input) => {
      await (input === "signal" ? ctx.waitForSignal("go") : ctx.sleep(60_000));
      return request.getStore();
    });
    const call = (input: string) => request.run(input, () => graph.invoke(input, { ...thread, whenBusy: "hold" }));
    const results = Promise.all(["signal", "second", "third"].map(call));
    await ports.advance(1_000);
    await request.run("sender", () => graph.signal("t", "go"));
    expect(await ports.settle(results)).toEqual(["signal", "second", "third"]);
  });

  test("a slow reader still gets the events that follow a wait", async () => {
    const { ports, define } = setUp();
    const stream = define(sleepThen(() => "done")).stream("", { ...thread, streamMode: "custom" });
    expect((await ports.settle(stream.next())).value).toBe("started");
    await ports.advance(600_000);
    expect(await ports.settle(collect(stream))).toContain("woken");
  });
});

describe("a run without a reader", () => {
  test("continues in the async context of its own call, with timers that keep no process alive", async () => {
    const { ports, define, resultOf } = setUp();
    const graph = define(sleepThen(() => request.getStore()));
    for (const threadId of ["a", "b"])
      await request.run(threadId, async () => {
        for await (const _ of graph.stream("", { threadId, streamMode: "custom" })) break;
      });
    await ports.advance(1_000);
    const after = vi.spyOn(ports.timers, "after");
    await ports.advance(30_000);
    expect(after).toHaveBeenCalled();
    for (const call of after.mock.calls) expect(call).toContainEqual({ keepAlive: false });
    await ports.advance(30_000);
    expect([await resultOf("a"), await resultOf("b")]).toEqual(["a", "b"]);
  });

  test("ends a sleep that stands beside a question", async () => {
    const { ports, define } = setUp();
    const remind = vi.fn();
    const graph = define((ctx) =>
      Promise.all([
        ctx.task("ask", () => ctx.interrupt("ok?")),
        ctx.sleep(60_000).then(() => ctx.task("remind", remind)),
      ]),
    );
    await ports.settle(graph.invoke("", thread));
    await ports.advance(61_000);
    expect(remind).toHaveBeenCalledOnce();
  });

  test.each([0, 120_000])("finishes a chat's answer once, whose response waits %d ms", async (maxWaitMs) => {
    const { ports, saver } = setUp();
    const nap = tool({ name: "nap", description: "Naps", input: z.object({}), execute: (_, ctx) => ctx.sleep(60_000) });
    const llm = scriptedModel([toolCall("nap"), "Rested."]);
    const agent = createReactAgent({ name: "desk", llm, tools: [nap], checkpointer: saver, ports });
    const body = JSON.stringify({
      id: "t",
      trigger: "submit-message",
      messages: [{ id: "m1", role: "user", parts: [{ type: "text", text: "Rest" }] }],
    });
    const post = new Request("http://localhost/chat", {
      method: "POST",
      headers: { "content-type": "application/json" },
      body,
    });
    const handler = chatHandler(agent, { authorize: () => ({ user: "ann" }), maxWaitMs });
    const text = await ports.settle(handler(post).then((response) => response.text()));
    expect(text.includes("Rested.")).toBe(maxWaitMs > 0);
    await ports.advance(120_000);
    const { messages } = (await agent.getState(thread))!.values;
    expect(messages.map(({ role }) => role)).toEqual(["user", "assistant", "tool", "assistant"]);
  });

  test("continues after an outage that a caller would give up on", async () => {
    const { ports, saver, define, resultOf } = setUp();
    await untilPause(define(sleepThen(() => "done")), "", thread);
    const outage = vi.spyOn(saver, "getRun").mockRejectedValue(new AgentmaticError("Unavailable", "outage"));
    await ports.advance(120_000);
    outage.mockRestore();
    await ports.advance(60_000);
    expect(await resultOf()).toBe("done");
  });

  test("is never executed by a graph that was called on another thread", async () => {
    const { ports, define, resultOf } = setUp();
    const [a, b] = [define(sleepThen(() => "a", 1_000)), define(sleepThen(() => "b"))];
    await untilPause(a, "", thread);
    await abandonWaits(a);
    expect(await ports.settle(b.invoke("", { threadId: "other" }))).toBe("b");
    expect(await ports.runUntilIdle()).toBe(true);
    expect(await resultOf()).not.toBe("b");
    expect(await a.invoke(null, thread)).toBe("a");
  });
});

describe("work that needs an app", () => {
  test("is refused before anything is stored", async () => {
    const { saver, define } = setUp();
    const graph = define(() => "done");
    await expect(graph.submit("")).rejects.toEqual(needsApp);
    expect(() => graph.run("r")).toThrow(needsApp);
    await expect(graph.invoke("", { ...thread, onWait: "return" })).rejects.toEqual(needsApp);
    await expect(graph.stream("", { ...thread, onWait: "return" }).next()).rejects.toEqual(needsApp);
    expect(() => workflow({ name: "seat", concurrency: 1, checkpointer: saver }, () => 1)).toThrow(needsApp);
    for (const options of [{ key: String }, { key: String, debounceMs: 1 }])
      expect(() => workflow({ name: "seat", ...options, checkpointer: saver }, () => 1)).toThrow(needsApp);
    expect(await saver.listRuns({ limit: 1 })).toEqual([]);
  });

  const child = workflow("child", () => "result");
  const features: Record<string, (ctx: NodeRunContext) => unknown> = {
    runChild: (ctx) => ctx.runChild(child, {}),
    "a child by name": (ctx) => ctx.runChild("child", {}),
    startChild: async (ctx) => ctx.waitForChild(await ctx.startChild(child, {})),
    timeoutMs: (ctx) => ctx.interrupt("ok?", { timeoutMs: 1_000, onTimeout: "result" }),
    raceWaits: (ctx) => raceWaits(ctx, { answer: { interrupt: "ok?" }, late: { sleep: 1_000 } }).then(() => "result"),
  };

  test.each(Object.keys(features))("%s halts the run, which an app then continues", async (feature) => {
    const { ports, saver } = setUp();
    const [prepare, cleanup, recover] = [vi.fn(), vi.fn(), vi.fn()];
    const define = (options = {}) =>
      workflow({ name: "parent", cleanup, ...options }, async (_: unknown, ctx) => {
        await ctx.task("prepare", prepare);
        const retryPolicy = { maxAttempts: 3, retryOn: () => true };
        return await ctx
          .task({ name: "use", retryPolicy }, () => features[feature]!(ctx))
          .catch(() => ctx.task("recover", recover));
      });
    await expect(ports.settle(define({ checkpointer: saver, ports }).invoke({}, thread))).rejects.toEqual(needsApp);

    const { graphs } = await inApp({ parent: define(), child }, saver, ports);
    await ports.settle(graphs.parent.invoke(null, thread));
    await ports.advance(5_000);
    expect((await graphs.parent.getState(thread))?.values).toBe("result");
    expect([prepare, cleanup, recover].map(({ mock }) => mock.calls.length)).toEqual([1, 0, 0]);
  });

  const helper = Agent.builder("helper")
    .llm(scriptedModel(["helped"]))
    .build();
  const timed = { approval: true, approvalTimeoutMs: 1_000 };
  test.each([
    helper.asTool({ runAs: "child" }),
    helper.asTool({ runAs: "background" }),
    tool({ name: "helper", description: "Helps", input: z.object({}), ...timed, execute: () => "helped" }),
  ])("a model never sees the refusal of its tool (%#)", async (refused) => {
    const reply = vi.fn(() => toolCall("helper", { task: "help" }));
    const agent = createReactAgent({
      name: "desk",
      llm: scriptedModel(reply),
      tools: [refused],
      checkpointer: new MemorySaver(),
    });
    await expect(agent.invoke({ messages: [{ role: "user", content: "go" }] }, thread)).rejects.toEqual(needsApp);
    expect(reply).toHaveBeenCalledOnce();
  });
});

describe("a signal from another graph object", () => {
  test("is taken by the pending call", async () => {
    const { ports, define } = setUp();
    const result = define(awaitSignal("caller")).invoke("", thread);
    await ports.advance(20_000);
    await define(awaitSignal("sender")).signal("t", "go", "paid");
    expect(await ports.settle(result)).toBe("paid for caller");
  });

  test("continues the thread there if nobody has taken it after a lease", async () => {
    const { ports, define, defineMortal, resultOf } = setUp();
    const { graph, kill } = defineMortal(awaitSignal("caller"));
    await untilPause(graph, "", thread);
    kill();
    await define(awaitSignal("sender")).signal("t", "go", "paid");
    await ports.advance(9_000);
    expect(await resultOf()).not.toBe("paid for sender");
    await ports.advance(2_000);
    expect(await resultOf()).toBe("paid for sender");
  });
});

describe("after a kill", () => {
  test("a run that a signal's sender takes over does not see the sender's async context", async () => {
    const { ports, define, defineMortal, resultOf } = setUp();
    const program: Program = (ctx) => ctx.waitForSignal("go").then(() => request.getStore() ?? "nobody");
    const { graph, kill } = defineMortal(program);
    await untilPause(graph, "", thread);
    kill();
    await request.run("sender", () => define(program).signal("t", "go"));
    await ports.advance(11_000);
    expect(await resultOf()).toBe("nobody");
  });

  test.each(["executing", "sleeping"])("invoke(null) continues a run that was %s", async (stage) => {
    const { ports, define, defineMortal, listDocuments } = setUp();
    const charge = vi.fn();
    const program = (work: () => unknown): Program => {
      return async (ctx) => {
        await ctx.task("charge", charge);
        await ctx.task("work", work);
        await ctx.sleep(5_000);
        return "done";
      };
    };
    const { graph, kill } = defineMortal(program(stage === "executing" ? hang : () => 1));
    void graph.invoke("", thread);
    await ports.advance(1_000);
    kill();
    await ports.advance(60_000);
    expect(await ports.settle(define(program(() => 1)).invoke(null, thread))).toBe("done");
    expect(charge).toHaveBeenCalledOnce();
    expect(await listDocuments("timer/")).toEqual([]);
  });

  test.each([1_000, 6_000])("held input takes over the runs ahead of it, killed after %d ms", async (killAtMs) => {
    const { ports, define, defineMortal } = setUp();
    const finished: string[] = [];
    const program = (finish: (input: string) => unknown): Program => {
      return async (ctx, input) => {
        await ctx.sleep(5_000);
        await ctx.task("finish", finish, input);
        return input;
      };
    };
    const { graph, kill } = defineMortal(program(hang));
    const held = { ...thread, whenBusy: "hold" } as const;
    for (const input of ["first", "second"]) void graph.invoke(input, held);
    await ports.advance(500);
    const result = define(program((input) => finished.push(input))).invoke("third", held);
    await ports.advance(killAtMs - 500);
    kill();
    expect(await ports.settle(result)).toBe("third");
    expect(finished).toEqual(["first", "second", "third"]);
  });
});

describe("held input", () => {
  async function hold(count: number) {
    const context = setUp();
    const graph = context.define((ctx, input) => (input === "first" ? ctx.waitForSignal("go") : input));
    await untilPause(graph, "first", thread);
    const call = (input: string, options = {}) => graph.invoke(input, { ...thread, whenBusy: "hold", ...options });
    const results = Promise.all(Array.from({ length: count }, (_, index) => call(`${index}`)));
    await context.ports.advance(10_000);
    return { ...context, graph, call, results };
  }

  test("shares one poll per thread", async () => {
    const countReads = async (count: number) => {
      const { ports, saver, graph, results } = await hold(count);
      const reads = [vi.spyOn(saver, "getRun"), vi.spyOn(saver, "listRuns")];
      await ports.advance(60_000);
      const { length } = reads.flatMap(({ mock }): unknown[] => mock.calls);
      await graph.signal("t", "go");
      expect(await ports.settle(results)).toEqual(Array.from({ length: count }, (_, index) => `${index}`));
      expect(await ports.runUntilIdle()).toBe(true);
      return length;
    };
    expect(await countReads(20)).toBeLessThan(2 * (await countReads(2)));
  });

  test("ends at its timeout or abort signal, wherever it stands in line", async () => {
    const { ports, call } = await hold(3);
    await expect(ports.settle(call("late", { timeout: 5_000 }))).rejects.toEqual(errorWith("DeadlineExceeded"));
    const abort = new AbortController();
    ports.timers.after(5_000, () => abort.abort());
    await expect(ports.settle(call("left", { signal: abort.signal }))).rejects.toEqual(errorWith("Cancelled"));
  });
});

describe("no timer stays stored", () => {
  test("after sleeps and signal waits, however they end", async () => {
    const { ports, define, listDocuments } = setUp();
    const graph = define(async (ctx) => {
      await ctx.sleep(1_000);
      await raceWaits(ctx, { go: { signal: "go" }, late: { sleep: 1e9 } });
      await raceWaits(ctx, { go: { signal: "never" }, late: { sleep: 1_000 } });
      await ctx.waitForSignal("never");
    });
    const abort = new AbortController();
    const result = graph.invoke("", { ...thread, signal: abort.signal });
    await ports.advance(2_000);
    expect(await listDocuments("timer/")).toEqual([]);
    await graph.signal("t", "go");
    await ports.advance(5_000);
    abort.abort();
    await expect(ports.settle(result)).rejects.toEqual(errorWith("Cancelled"));
    expect(await listDocuments("timer/")).toEqual([]);
  });

  test("after a chat's turn that has hidden a request for staff", async () => {
    const { saver, listDocuments } = setUp();
    const refund = tool({
      name: "refund",
      description: "Refunds",
      input: z.object({}),
      approver: "staff",
      execute: hang,
    });
    const seen: string[] = [];
    const llm = scriptedModel([toolCall("refund"), "Not yet."], { by: "call" });
    const system = async () => String(seen.push(...(await listDocuments("timer/"))));
    const agent = createReactAgent({ name: "desk", llm, system, tools: [refund], checkpointer: saver });
    for (const content of ["Refund", "News?"])
      await (await agent.start({ messages: [{ role: "user", content }] }, thread, [], undefined, { chat: true })).end;
    expect(seen).toEqual([]);
    expect(await listDocuments("timer/")).toEqual([]);
  });
});

describe("a run without a store", () => {
  test("runs the children and grandchildren that it passes, through their sleeps", async () => {
    const ports = virtualPorts();
    const parents = ["a", "b"].map((tenant) => {
      const leaf = workflow("leaf", (_: unknown, ctx) => ctx.sleep(60_000).then(() => tenant));
      const middle = workflow("middle", (_: unknown, ctx) => ctx.runChild(leaf, {}));
      return workflow({ name: "parent", ports }, (_: unknown, ctx) => ctx.runChild(middle, {}));
    });
    expect(await ports.settle(Promise.all(parents.map((parent) => parent.invoke({}))))).toEqual(["a", "b"]);
  });

  test("cannot call a child by name", async () => {
    workflow("lookup", () => "another tenant's account");
    const parent = workflow("parent", (_: unknown, ctx) => ctx.runChild("lookup", {}));
    await expect(parent.invoke({})).rejects.toEqual(errorWith("InvalidArgument", {}, "lookup", "createApp"));
  });
});

test("checkCrashes runs the children that a run passes, and none by name", async () => {
  const child = workflow("lookup", () => "account");
  const parentOf = (target: typeof child | string) =>
    workflow("parent", (_: unknown, ctx) => ctx.runChild(target as typeof child, {}));
  expect(await checkCrashes({ graph: parentOf(child), input: {} })).toMatchObject({ values: "account" });
  const { error } = await checkCrashes({ graph: parentOf("lookup"), input: {} });
  expect(error).toEqual(errorWith("InvalidArgument", {}, "lookup", "createApp"));
});
