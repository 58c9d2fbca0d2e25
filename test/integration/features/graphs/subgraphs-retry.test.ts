/** Which subgraphs run again or resume when their node is retried, and with which idempotency keys. */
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
} from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { crashAfterWrite, fastClockPorts } from "../../../support/faults/crash-after-write.ts";
import { until } from "../../../support/wait.ts";
import { checkpointerModes, listChannel, thread } from "../helpers.ts";

const retryPolicy = { initialInterval: 0, retryOn: [SyntaxError] };
const newBuilder = () => new StateGraph({ answer: Annotation<string>() });

/** Builds a graph that returns the next answer on each call and records its idempotency key. */
function model(answers: readonly string[], keys: string[] = []) {
  return newBuilder()
    .addNode("ask", (_state, ctx) => ({ answer: answers[keys.push(ctx.idempotencyKey) - 1]! }))
    .addEdge(START, "ask")
    .compile({ name: "model" });
}

async function invokeAndParse(graph: ReturnType<typeof model>, ctx: NodeContext, id?: string) {
  const { answer } = (await ctx.invoke(graph, {}, { id })) as { answer: string };
  return { answer: JSON.parse(answer) as string };
}

describe.each(checkpointerModes)("$mode", ({ mode, compileOptions }) => {
  it("gives a retry the output of a finished subgraph", async () => {
    const keys: string[] = [];
    const inner = model(["not json", '"fine"'], keys);
    const graph = newBuilder()
      .addNode("call", (_state, ctx) => invokeAndParse(inner, ctx), { retryPolicy })
      .addEdge(START, "call")
      .compile(compileOptions());
    await expect(graph.invoke({}, thread)).rejects.toThrow("not valid JSON");
    expect(keys).toHaveLength(1);
  });

  it("runs a subgraph again, with new keys, if its ID names the attempt", async () => {
    const keys: string[] = [];
    const inner = model(["not json", '"fine"'], keys);
    const graph = newBuilder()
      .addNode("call", (_state, ctx) => invokeAndParse(inner, ctx, String(ctx.retryAttempt)), { retryPolicy })
      .addEdge(START, "call")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).answer).toBe("fine");
    expect([keys.length, new Set(keys).size]).toEqual([2, 2]);
  });

  it("does the same inside a retried task", async () => {
    const keys: string[] = [];
    const inner = model(["not json", "nor this", '"fine"'], keys);
    const graph = newBuilder()
      .addNode("call", (_state, ctx) =>
        ctx.task({ name: "parse", retry: retryPolicy }, () => invokeAndParse(inner, ctx, String(ctx.retryAttempt))),
      )
      .addEdge(START, "call")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).answer).toBe("fine");
    expect(keys).toHaveLength(3);
  });

  it("lets a retry call a different subgraph", async () => {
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
        .compile({ name });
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

  it("refuses a retry that falls back to another subgraph without a name", async () => {
    const unnamed = (answer: string) =>
      newBuilder()
        .addNode(answer, () => ({ answer }))
        .addEdge(START, answer)
        .compile();
    const graph = newBuilder()
      .addNode("call", (_state, ctx) => invokeAndParse(unnamed(ctx.retryAttempt === 1 ? "poor" : "1"), ctx), {
        retryPolicy,
      })
      .addEdge(START, "call")
      .compile(compileOptions());
    await expect(graph.invoke({}, thread)).rejects.toThrow("another definition of that name");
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
  it("after a failure, resumes an unfinished subgraph and keeps the output of a finished one", async () => {
    const keys: string[] = [];
    const inner = model(['"fine"'], keys);
    const steps: string[] = [];
    const long = new StateGraph({ log: listChannel() })
      .addNode("one", () => void steps.push("one"))
      .addNode("two", async (_state, ctx) => {
        await invokeAndParse(inner, ctx);
        if (steps.push("two") < 4) throw new Error("not yet");
      })
      .addEdge(START, "one")
      .addEdge("one", "two")
      .compile({ name: "long" });
    const graph = new StateGraph({ log: listChannel() })
      .addNode("long", long)
      .addEdge(START, "long")
      .compile({ checkpointer: new MemorySaver() });
    await expect(graph.invoke({}, thread)).rejects.toThrow("not yet");
    await expect(graph.invoke(null, thread)).rejects.toThrow("not yet");
    await graph.invoke(null, thread);
    expect(steps).toEqual(["one", "two", "two", "two"]);
    expect(keys).toHaveLength(1);
  });

  it("keeps the output of an approved subgraph across attempts", async () => {
    let attempts = 0;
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
          if (++attempts < 3) throw new SyntaxError("not yet");
          return end as object;
        },
        { retryPolicy: { ...retryPolicy, maxAttempts: 2 } },
      )
      .addEdge(START, "call")
      .compile({ checkpointer: new MemorySaver() });
    await graph.invoke({}, thread);
    await expect(graph.invoke(new Command({ resume: "yes" }), thread)).rejects.toThrow("not yet");
    expect((await graph.invoke(null, thread)).answer).toBe("yes");
    expect(keys).toHaveLength(1);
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
    const first = crashAfterWrite(store, "commit", 5);
    void make(first.saver, first.ports, true).invoke({}, config);
    await until(first.isDead, { what: "the first process to crash" });
    expect((await make(new MemorySaver({ store }), fastClockPorts(), false).invoke({}, config)).answer).toBe("done");
    expect(ran).toEqual(["one", "two", "after"]);
  });
});
