/** Subgraphs added as nodes or invoked inside nodes: state, errors, cancellation and events. */
import { describe, expect, it } from "vitest";
import { installAsyncContext } from "../../../../src/engine/graph/nodes/node-context.ts";
import {
  type AgentMessage,
  Annotation,
  type CompiledGraph,
  createReactAgent,
  MemorySaver,
  MessagesAnnotation,
  Send,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { invalidField, mentioning, nodeFailedWith } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { settle, virtualPorts, watched } from "../../../unit/engine/policy/async-helpers.ts";
import { checkpointerModes, collect, listChannel, thread } from "../helpers.ts";

/** Builds a sequence of nodes that each log their name. */
function sequence(...names: string[]) {
  return new StateGraph({ log: listChannel() })
    .addSequence(names.map((name) => [name, () => ({ log: [name] })] as const))
    .addEdge(START, names[0]!);
}

describe.each(checkpointerModes)("$mode", ({ compileOptions }) => {
  it("as a node, shares only the channels that the parent also has", async () => {
    const inner = new StateGraph({ log: Annotation<string[]>(), own: Annotation<number>() })
      .addNode("count", ({ log }) => ({ own: log.length }))
      .addNode("tell", ({ own }) => ({ log: [`inner saw ${own}`] }))
      .addEdge(START, "count")
      .addEdge("count", "tell")
      .compile({ name: "inner" });
    const graph = new StateGraph({ log: listChannel(), other: Annotation<string>() })
      .addNode({ before: () => ({ log: ["before"], other: "mine" }), inner })
      .addEdge(START, "before")
      .addEdge("before", "inner")
      .compile(compileOptions());
    expect(await graph.invoke({}, thread)).toEqual({ log: ["before", "inner saw 1"], other: "mine" });
  });

  it("does not duplicate messages that several agents share", async () => {
    const agent = (name: string) => createReactAgent({ name, llm: scriptedModel([`I am ${name}`], { by: "call" }) });
    const called = agent("called");
    const graph = new StateGraph(MessagesAnnotation)
      .addNode("first", agent("first"))
      .addNode("second", agent("second"))
      .addNode("third", async ({ messages }, ctx) => {
        const end = await called.invoke({ messages: messages as AgentMessage[] }, ctx);
        return { messages: end.messages };
      })
      .addEdge(START, "first")
      .addEdge("first", "second")
      .addEdge("second", "third")
      .compile(compileOptions());
    const { messages } = await graph.invoke({ messages: { role: "user", content: "who?" } }, thread);
    expect(messages.map(({ role }) => role)).toEqual(["user", "assistant", "assistant", "assistant"]);
  });

  it.each(["ctx.invoke", "graph.invoke"])("gives each %s call inside a node its own state", async (how) => {
    const double = new StateGraph({ n: Annotation<number>() })
      .addNode("double", async ({ n }) => ({ n: n * 2 }))
      .addEdge(START, "double")
      .compile({ name: "double" });
    const graph = new StateGraph({ n: Annotation<number>() })
      .addNode("twice", async ({ n }, ctx) => {
        const call = async (input: number) => {
          const end =
            how === "ctx.invoke" ? await ctx.invoke(double, { n: input }) : await double.invoke({ n: input }, ctx);
          return (end as { n: number }).n;
        };
        const [one, two] = await Promise.all([call(n), call(n + 1)]);
        return { n: (await call(one)) + two };
      })
      .addEdge(START, "twice")
      .compile(compileOptions());
    expect(await graph.invoke({ n: 1 }, thread)).toEqual({ n: 8 });
  });

  it("gives each parallel Send task its own subgraph state", async () => {
    const graph = new StateGraph({ log: listChannel() })
      .addNode("inner", sequence("a", "b").compile())
      .addConditionalEdges(START, () => ["x", "y"].map((item) => new Send("inner", { log: [item] })), ["inner"])
      .compile(compileOptions());
    // Each call starts from its Send input, because the subgraph keeps no state between calls.
    expect((await graph.invoke({}, thread)).log).toEqual(["x", "a", "b", "y", "a", "b"]);
  });

  it("keeps a nested error's code and names every graph on its path", async () => {
    const bottom = new StateGraph({ log: listChannel() })
      .addNode("break", () => {
        throw new Error("deep trouble");
      })
      .addEdge(START, "break")
      .compile({ name: "bottom" });
    const middle = new StateGraph({ log: listChannel() })
      .addNode("down", bottom)
      .addEdge(START, "down")
      .compile({ name: "middle" });
    const graph = new StateGraph({ log: listChannel() })
      .addNode("down", middle)
      .addEdge(START, "down")
      .compile({ name: "top", ...compileOptions() });
    await expect(graph.invoke({}, thread)).rejects.toMatchObject({
      code: "NodeFailed",
      message: expect.stringMatching(/top.*middle.*bottom.*break.*deep trouble/),
    });
  });

  it("retries a failed subgraph under the calling node's retry policy", async () => {
    let attempts = 0;
    const inner = new StateGraph({ log: listChannel() })
      .addNode("first", () => ({ log: ["first"] }))
      .addNode("second", () => {
        if (++attempts < 3) throw new Error("not yet");
        return { log: [`try ${attempts}`] };
      })
      .addEdge(START, "first")
      .addEdge("first", "second")
      .compile();
    const graph = new StateGraph({ log: listChannel() })
      .addNode("call", async (_state, ctx) => (await ctx.invoke(inner, {})) as { log: string[] }, {
        retryPolicy: { initialInterval: 0, maxAttempts: 3 },
      })
      .addEdge(START, "call")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).log).toEqual(["first", "try 3"]);
  });

  it("propagates cancellation into a subgraph", async () => {
    const inside = { begun: false, stopped: false };
    const inner = new StateGraph({ log: listChannel() })
      .addNode("hang", async (_state, ctx) => {
        ctx.signal.addEventListener("abort", () => {
          inside.stopped = true;
        });
        inside.begun = true;
        await new Promise(() => undefined);
      })
      .addEdge(START, "hang")
      .compile();
    const graph = new StateGraph({ log: listChannel() })
      .addNode("inner", inner)
      .addEdge(START, "inner")
      .compile(compileOptions());
    const controller = new AbortController();
    const end = graph.invoke({}, { ...thread, signal: controller.signal });
    end.catch(() => undefined);
    await until(() => inside.begun, { what: "the subgraph's node to start" });
    controller.abort();
    await expect(end).rejects.toMatchObject({ code: "Cancelled" });
    expect(inside.stopped).toBe(true);
  });

  it("propagates the calling node's timeout into a subgraph", async () => {
    let stopped = false;
    const inner = new StateGraph({ log: listChannel() })
      .addNode("hang", async (_state, ctx) => {
        ctx.signal.addEventListener("abort", () => {
          stopped = true;
        });
        await new Promise(() => undefined);
      })
      .addEdge(START, "hang")
      .compile();
    const graph = new StateGraph({ log: listChannel() })
      .addNode("call", async (_state, ctx) => (await ctx.invoke(inner, {})) as object, { timeout: 30 })
      .addEdge(START, "call")
      .compile({ name: "outer", ...compileOptions() });
    await expect(graph.invoke({}, thread)).rejects.toMatchObject({ code: "Timeout" });
    await until(() => stopped, { what: "the subgraph's node to be aborted" });
  });

  it("stops a timed-out attempt's subgraphs before the next attempt", async () => {
    const ran: string[] = [];
    let attempts = 0;
    const first = Promise.withResolvers<void>();
    const inner = new StateGraph({ log: listChannel() })
      .addNode("slow", async (_state, ctx) => {
        const name = `try ${attempts}`;
        ctx.signal.addEventListener("abort", () => ran.push(`${name} stopped`), { once: true });
        if (attempts === 1) await first.promise;
        return { log: [name] };
      })
      .addNode("then", () => {
        ran.push("then");
      })
      .addEdge(START, "slow")
      .addEdge("slow", "then")
      .compile();
    const policy = { timeout: 40, retryPolicy: { retryOn: ["Timeout"], initialInterval: 0, maxAttempts: 2 } };
    const graph = new StateGraph({ log: listChannel() })
      .addNode(
        "call",
        async (_state, ctx) => {
          attempts++;
          return (await ctx.invoke(inner, {})) as object;
        },
        policy,
      )
      .addNode("after", async () => {
        // Lets the first attempt's abandoned node finish. Its successor must not run.
        first.resolve();
        for (let turn = 0; turn < 10; turn++) await settle();
      })
      .addEdge(START, "call")
      .addEdge("call", "after")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).log).toEqual(["try 2"]);
    expect(ran.filter((entry) => entry !== "try 2 stopped")).toEqual(["try 1 stopped", "then"]);
  });

  it("aborts subgraphs at the timeout, without waiting for the retry delay", async () => {
    const { clock, ports } = virtualPorts();
    let signal: AbortSignal | undefined;
    const inner = new StateGraph({ log: listChannel() })
      .addNode("hang", async (_state, ctx) => {
        signal ??= ctx.signal;
        if (ctx.signal === signal) await new Promise(() => undefined);
      })
      .addEdge(START, "hang")
      .compile();
    const graph = new StateGraph({ log: listChannel() })
      .addNode("inner", inner, {
        timeout: 1_000,
        retryPolicy: { retryOn: ["Timeout"], initialInterval: 60_000, jitter: false },
      })
      .addEdge(START, "inner")
      .compile({ ports: { ...systemPorts, ...ports }, ...compileOptions() });
    const end = watched(graph.invoke({}, thread));
    await clock.advance(999);
    expect(signal?.aborted).toBe(false);
    await clock.advance(1);
    expect([signal?.aborted, end.state]).toEqual([true, "pending"]);
    await clock.advance(60_000);
    expect(end.state).toBe("resolved");
  });

  it("lets a failed attempt's parallel subgraphs finish, so that the retry repeats none", async () => {
    const ran: string[] = [];
    let attempts = 0;
    const failed = Promise.withResolvers<void>();
    const slow = new StateGraph({ log: listChannel() })
      .addNode("wait", () => failed.promise.then(settle))
      .addNode("then", () => void ran.push(`then in try ${attempts}`))
      .addEdge(START, "wait")
      .addEdge("wait", "then")
      .compile();
    const graph = new StateGraph({ log: listChannel() })
      .addNode(
        "call",
        async (_state, ctx) => {
          attempts++;
          const fails = async () => {
            failed.resolve();
            if (attempts === 1) throw new Error("not yet");
          };
          await Promise.all([ctx.invoke(slow, {}), ctx.task("slow", async () => await slow.invoke({}, ctx)), fails()]);
          return { log: [`try ${attempts}`] };
        },
        { retryPolicy: { initialInterval: 0 } },
      )
      .addEdge(START, "call")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).log).toEqual(["try 2"]);
    expect(ran).toEqual(["then in try 1", "then in try 1"]);
  });

  it("resets the calling node's idle timeout on subgraph steps and heartbeats", async () => {
    const { clock, ports } = virtualPorts();
    const pause = () => new Promise<void>((resolve) => void clock.after(800, resolve));
    const inner = new StateGraph({ log: listChannel() })
      .addSequence(["a", "b", "c"].map((name) => [name, pause] as const))
      .addNode("speak", async (_state, ctx) => {
        for (let i = 0; i < 3; i++) {
          await pause();
          ctx.heartbeat();
        }
      })
      .addNode("silent", async () => await new Promise(() => undefined))
      .addEdge(START, "a")
      .addEdge("c", "speak")
      .addEdge("speak", "silent")
      .compile();
    const graph = new StateGraph({ log: listChannel() })
      .addNode("call", async (_state, ctx) => (await ctx.invoke(inner, {})) as object, {
        timeout: { idleTimeout: 1_000 },
      })
      .addEdge(START, "call")
      .compile({ name: "outer", ports: { ...systemPorts, ...ports }, ...compileOptions() });
    const end = watched(graph.invoke({}, thread));
    await clock.advance(6 * 800 + 999);
    expect(end.state).toBe("pending");
    await clock.advance(1);
    expect(end.reason).toMatchObject({
      code: "Timeout",
      message: mentioning("outer", "call"),
    });
  });

  it("streams subgraph events with their namespace only if subgraphs is true", async () => {
    const graph = new StateGraph({ log: listChannel() })
      .addNode("inner", sequence("a", "b").compile())
      .addNode("after", () => ({ log: ["after"] }))
      .addEdge(START, "inner")
      .addEdge("inner", "after")
      .compile(compileOptions());
    const parts = (await collect(graph.stream({}, { ...thread, subgraphs: true }))) as [
      string[],
      Record<string, unknown>,
    ][];
    expect(parts.map(([path, data]) => [path.length, Object.keys(data)[0]])).toEqual([
      [1, "a"],
      [1, "b"],
      [0, "inner"],
      [0, "after"],
    ]);
    expect(parts[0]?.[0][0]).toMatch(/^inner:/);
    const outside = await collect(graph.stream({}, { threadId: "other" }));
    expect(outside.map((part) => Object.keys(part as object)[0])).toEqual(["inner", "after"]);
  });

  it.each(["an explicit context", "the async context"])(
    "causes no unhandled rejection if two calls with %s fail and only the first is awaited",
    async (how) => {
      const failing = new StateGraph({ n: Annotation<number>() })
        .addNode("fail", async ({ n }) => Promise.reject(new Error(`failure ${n}`)))
        .addEdge(START, "fail")
        .compile();
      const graph = new StateGraph({ log: listChannel() })
        .addNode("both", async (_state, ctx) => {
          const call = (n: number) =>
            how === "an explicit context" ? failing.invoke({ n }, ctx) : failing.invoke({ n });
          const [first, second] = [call(1), call(2)];
          await first;
          await second;
        })
        .addEdge(START, "both")
        .compile(compileOptions());
      try {
        await expect(graph.invoke({}, thread)).rejects.toThrow("failure 1");
        // Node reports unhandled rejections after the microtask queue drains.
        await new Promise((resolve) => setImmediate(resolve));
      } finally {
        installAsyncContext(undefined as never);
      }
    },
  );

  it("stops infinite recursion at the nesting limit", async () => {
    const graph: CompiledGraph<{ log: ReturnType<typeof listChannel> }> = new StateGraph({ log: listChannel() })
      .addNode("again", async (_state, ctx) => (await ctx.invoke(graph, {})) as object)
      .addEdge(START, "again")
      .compile({ name: "mirror", ...compileOptions() });
    await expect(graph.invoke({}, thread)).rejects.toMatchObject({ message: mentioning("mirror", 32) });
  });
});

describe("a copy of the node's context", () => {
  const state = { answer: Annotation<string>() };
  const inner = new StateGraph(state)
    .addNode("tell", (_state, { threadId, graph }) => ({ answer: `${graph} of ${threadId}` }))
    .addEdge(START, "tell")
    .compile({ name: "inner" });
  const called = (options: object) =>
    new StateGraph(state)
      .addNode("call", (_state, ctx) => inner.invoke({}, { ...ctx, ...options }))
      .addEdge(START, "call")
      .compile({ name: "outer", checkpointer: new MemorySaver() })
      .invoke({}, { threadId: "t" });

  it("runs the graph as a subgraph and validates the added options", async () => {
    expect(await called({ recursionLimit: 5 })).toEqual({ answer: "inner of t" });
    await expect(called({ recursionLimit: 0 })).rejects.toThrow(nodeFailedWith(invalidField("maxSteps")));
    await expect(called({ recursionlimit: 5 })).rejects.toThrow(nodeFailedWith(invalidField("recursionlimit")));
  });

  it("starts an independent run if it sets another threadId", async () => {
    expect(await called({ threadId: "own" })).toEqual({ answer: "inner of own" });
  });
});
