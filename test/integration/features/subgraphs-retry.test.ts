/** Which subgraphs restart or resume when their node is retried, and with which idempotency keys. */
import { describe, expect, it } from "vitest";
import {
  Annotation,
  Command,
  MemorySaver,
  type NodeContext,
  type Ports,
  type Saver,
  START,
  StateGraph,
  untracked,
} from "../../../src/mod.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Commit } from "../../../src/storage/checkpoint/saver.ts";
import { crashAfterWrite, fastClockPorts } from "../../support/crash-after-write.ts";
import { until } from "../../support/wait.ts";
import { checkpointerModes, listChannel, thread } from "./helpers.ts";

const retryPolicy = { initialInterval: 0, retryOn: [SyntaxError] };
const newBuilder = () => new StateGraph({ answer: Annotation<string>() });

/** Builds a graph that returns the next answer on each call and records its idempotency key. */
function model(answers: readonly string[], keys: string[] = []) {
  return newBuilder()
    .addNode("ask", (_state, ctx) => ({ answer: answers[keys.push(ctx.idempotencyKey) - 1]! }))
    .addEdge(START, "ask")
    .compile({ name: "model" });
}

async function invokeAndParse(graph: ReturnType<typeof model>, ctx: NodeContext) {
  const { answer } = (await ctx.invoke(graph, {})) as { answer: string };
  return { answer: JSON.parse(answer) as string };
}

describe.each(checkpointerModes)("$mode", ({ mode, compileOptions }) => {
  it("reruns a finished subgraph with the same idempotency key", async () => {
    const keys: string[] = [];
    const inner = model(["not json", '"fine"'], keys);
    const graph = newBuilder()
      .addNode("call", (_state, ctx) => invokeAndParse(inner, ctx), { retryPolicy })
      .addEdge(START, "call")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).answer).toBe("fine");
    expect([keys.length, new Set(keys).size]).toEqual([2, 1]);
  });

  it("reruns a finished subgraph inside a retried durable task", async () => {
    const keys: string[] = [];
    const inner = model(["not json", "nor this", '"fine"'], keys);
    const graph = newBuilder()
      .addNode("call", (_state, ctx) =>
        ctx.task({ name: "parse", retry: retryPolicy }, () => invokeAndParse(inner, ctx)),
      )
      .addEdge(START, "call")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).answer).toBe("fine");
    expect(keys).toHaveLength(3);
  });

  it.each([true, false])("lets a retry call a different subgraph (named: %s)", async (named) => {
    const steps: string[] = [];
    const service = (name: string, fails: boolean) =>
      newBuilder()
        .addNode("connect", () => void steps.push(`${name} connects`))
        .addNode(`ask ${name}`, () => {
          if (fails) throw new Error("down");
          return { answer: name };
        })
        .addEdge(START, "connect")
        .addEdge("connect", `ask ${name}`)
        .compile(named ? { name } : {});
    const [cloud, local] = [service("cloud", true), service("local", false)];
    const graph = newBuilder()
      .addNode("call", (_state, ctx) => ctx.invoke(ctx.retryAttempt === 1 ? cloud : local, {}) as Promise<object>, {
        retryPolicy: { initialInterval: 0 },
      })
      .addEdge(START, "call")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).answer).toBe("local");
    expect(steps).toEqual(["cloud connects", "local connects"]);
  });

  it("passes untracked values to a resumed subgraph", async () => {
    let calls = 0;
    const channels = { key: untracked<string>(), answer: Annotation<string>() };
    const inner = new StateGraph(channels)
      .addNode("prepare", () => ({}))
      .addNode("ask", ({ key }) => {
        if (++calls === 1) throw new Error("not yet");
        return { answer: `by ${key}` };
      })
      .addEdge(START, "prepare")
      .addEdge("prepare", "ask")
      .compile({ name: "inner" });
    const graph = new StateGraph(channels)
      .addNode("inner", inner, { retryPolicy: { initialInterval: 0 } })
      .addEdge(START, "inner")
      .compile(compileOptions());
    expect((await graph.invoke({ key: "secret" }, thread)).answer).toBe("by secret");
  });

  it("gives an error handler's subgraph its own keys and state", async () => {
    const keys: string[] = [];
    const service = (name: string, fails: boolean) =>
      new StateGraph({ log: listChannel() })
        .addNode("call", (_state, ctx) => {
          keys.push(ctx.idempotencyKey);
          return { log: [name] };
        })
        .addNode("end", () => {
          if (fails) throw new Error("declined");
        })
        .addEdge(START, "call")
        .addEdge("call", "end")
        .compile({ name: "payments" });
    const [charge, refund] = [service("charge", true), service("refund", false)];
    const graph = new StateGraph({ log: listChannel() })
      .addNode("before", () => undefined)
      .addNode("order", async (_state, ctx) => void (await ctx.invoke(charge, {})), {
        errorHandler: async (_state, _failure, ctx) => (await ctx.invoke(refund, {})) as { log: string[] },
      })
      .addEdge(START, "before")
      .addEdge("before", "order")
      .compile({ ...compileOptions(), interruptBefore: mode.startsWith("with ") ? ["order"] : [] });
    let end = await graph.invoke({}, thread);
    if (graph.checkpointer) end = await graph.invoke(null, thread);
    expect(end.log).toEqual(["refund"]);
    expect(new Set(keys).size).toBe(keys.length);
  });
});

describe("with stored subgraph state", () => {
  it("after a failure, reruns a finished subgraph and resumes an unfinished one", async () => {
    const inner = model(["not json", "nor this", '"fine"']);
    const steps: string[] = [];
    const long = new StateGraph({ log: listChannel() })
      .addNode("one", () => void steps.push("one"))
      .addNode("two", async (_state, ctx) => {
        steps.push("two");
        await invokeAndParse(inner, ctx);
      })
      .addEdge(START, "one")
      .addEdge("one", "two")
      .compile({ name: "long" });
    const graph = new StateGraph({ log: listChannel() })
      .addNode("long", long)
      .addEdge(START, "long")
      .compile({ checkpointer: new MemorySaver() });
    await expect(graph.invoke({}, thread)).rejects.toThrow("not valid JSON");
    await expect(graph.invoke(null, thread)).rejects.toThrow("not valid JSON");
    await graph.invoke(null, thread);
    expect(steps).toEqual(["one", "two", "two", "two"]);
  });

  it("keeps a subgraph's resume value and idempotency keys across attempts", async () => {
    const keys: string[] = [];
    const inner = newBuilder()
      .addNode("approve", (_state, ctx) => ({ answer: ctx.interrupt<string>("fine?") }))
      .addNode("pay", (_state, ctx) => void keys.push(ctx.idempotencyKey))
      .addEdge(START, "approve")
      .addEdge("approve", "pay")
      .compile({ name: "inner" });
    const graph = newBuilder()
      .addNode(
        "call",
        async (_state, ctx) => {
          const end = await ctx.invoke(inner, {});
          if (keys.length < 3) throw new SyntaxError("not yet");
          return end as object;
        },
        { retryPolicy: { ...retryPolicy, maxAttempts: 2 } },
      )
      .addEdge(START, "call")
      .compile({ checkpointer: new MemorySaver() });
    await graph.invoke({}, thread);
    await expect(graph.invoke(new Command({ resume: "yes" }), thread)).rejects.toThrow("not yet");
    expect((await graph.invoke(null, thread)).answer).toBe("yes");
    expect([keys.length, new Set(keys).size]).toEqual([3, 1]);
  });

  it.each([1, 2])("does not rerun subgraphs that finished before a crash in attempt %i", async (crashAttempt) => {
    const store = new MemoryStore();
    const ran: string[] = [];
    const named = (name: string) =>
      newBuilder()
        .addNode(name, () => void ran.push(name))
        .addEdge(START, name)
        .compile({ name });
    const make = (saver: Saver, ports: Ports, hangs: boolean) =>
      newBuilder()
        .addNode(
          "call",
          async (_state, ctx) => {
            await ctx.invoke(named("one"), {});
            if (ctx.retryAttempt < crashAttempt && hangs) throw new SyntaxError("again");
            await ctx.invoke(named("two"), {});
            ran.push("after");
            if (hangs) await new Promise(() => undefined);
            return { answer: "done" };
          },
          { retryPolicy },
        )
        .addEdge(START, "call")
        .compile({ name: "g", checkpointer: saver, ports });
    const config = { threadId: "t", runId: "r" };
    // The parent commits its input, then each subgraph commits its input and its result.
    const first = crashAfterWrite(store, "commit", 1 + 2 * (crashAttempt + 1));
    void make(first.saver, first.ports, true).invoke({}, config);
    await until(first.isDead, { what: "the first process to crash" });
    expect((await make(new MemorySaver({ store }), fastClockPorts(), false).invoke({}, config)).answer).toBe("done");
    expect(ran).toEqual([...Array.from({ length: crashAttempt }, () => "one"), "two", "after"]);
  });

  it("resumes an error handler's subgraph stored under the legacy namespace", async () => {
    const store = new MemoryStore();
    const ran: string[] = [];
    const make = (saver: Saver, ports: Ports) => {
      const refund = new StateGraph({ log: listChannel() })
        .addNode("one", () => void ran.push("one"))
        .addNode("two", () => void ran.push("two"))
        .addEdge(START, "one")
        .addEdge("one", "two")
        .compile({ name: "refund" });
      return new StateGraph({ log: listChannel() })
        .addNode("order", () => Promise.reject(new Error("declined")), {
          errorHandler: (_state, _failure, ctx) => ctx.invoke(refund, {}) as Promise<object>,
        })
        .addEdge(START, "order")
        .compile({ name: "g", checkpointer: saver, ports });
    };
    const config = { threadId: "t", runId: "r" };
    const first = crashAfterWrite(store, "commit", 3);
    void make(legacyNamespaceSaver(first.saver), first.ports).invoke({}, config);
    await until(first.isDead, { what: "the first process to crash" });
    await make(new MemorySaver({ store }), fastClockPorts()).invoke({}, config);
    expect(ran).toEqual(["one", "two"]);
  });
});

/** Stores an error handler's subgraph under the namespace that older versions used. */
function legacyNamespaceSaver(saver: Saver): Saver {
  return new Proxy(saver, {
    get(target, key) {
      const value = Reflect.get(target, key, target) as unknown;
      if (typeof value !== "function") return value;
      if (key !== "commit") return value.bind(target);
      return (commits: readonly Commit[]) =>
        target.commit(
          commits.map((commit) => {
            const { checkpoint } = commit;
            return checkpoint
              ? { ...commit, checkpoint: { ...checkpoint, ns: checkpoint.ns.replace("/~", "/") } }
              : commit;
          }),
        );
    },
  });
}
