/** Mistakes in user code fail with an error that names the graph, node and path, and leave the thread usable. */
import { describe, expect, it } from "vitest";
import {
  type AgentmaticError,
  Annotation,
  Command,
  END,
  ephemeral,
  MemorySaver,
  type Node,
  Send,
  START,
  StateGraph,
  type StateOf,
} from "../../../../src/mod.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { checkpointerModes, listChannel, thread } from "../helpers.ts";

const spec = { value: Annotation<unknown>(), log: listChannel() };
type Spec = typeof spec;

/** Builds a graph `g` whose node `work` calls `run`. */
function graphWithNode(run: unknown, compileOptions: object = {}, options: object = {}) {
  return new StateGraph(spec)
    .addNode("work", run as Node<Spec, StateOf<Spec>>, options)
    .addNode("other", () => undefined)
    .addConditionalEdges("work", () => END, ["other", END])
    .addEdge(START, "work")
    .compile({ name: "g", ...compileOptions });
}

/** Matches a message that names the graph, the node and these identifiers. */
const mentioningNode = (...identifiers: (string | number)[]) => mentioning("g", "work", ...identifiers);

async function captureError(work: Promise<unknown>): Promise<AgentmaticError> {
  return await work.then(
    (value) => expect.fail(`Expected a rejection, got ${JSON.stringify(value)}`),
    (thrown: AgentmaticError) => thrown,
  );
}

describe.each(checkpointerModes)("$mode", ({ compileOptions }) => {
  it("a cycle without an exit ends at the step limit, naming graph, node and limit", async () => {
    const graph = new StateGraph(spec)
      .addNode({ ping: () => undefined, pong: () => undefined })
      .addEdge(START, "ping")
      .addEdge("ping", "pong")
      .addEdge("pong", "ping")
      .compile({ name: "g", ...compileOptions() });
    expect(await captureError(graph.invoke({}, thread))).toMatchObject({
      code: "StepLimit",
      message: mentioning("g", "pong", 25),
    });
  });

  it.each([
    ["a condition", undefined, () => "nowhere", undefined],
    ["a condition with targets", undefined, () => "nowhere", ["other", END]],
    ["a condition's Send", undefined, () => new Send("nowhere", 1), undefined],
    ["a condition that returns undefined", undefined, () => undefined, undefined],
    ["a Command", () => new Command({ goto: "nowhere" }), undefined, undefined],
    ["a Command's Send", () => new Command({ goto: new Send("nowhere", 1) }), undefined, undefined],
    ["a Send that a node returns", () => new Send("nowhere", 1), undefined, undefined],
  ])("rejects an unknown target from %s", async (_what, run, path, targets) => {
    const graph = new StateGraph(spec)
      .addNode("work", (run ?? (() => undefined)) as () => undefined)
      .addNode("other", () => undefined)
      .addConditionalEdges("work", (path ?? (() => END)) as () => string, targets as string[])
      .addEdge(START, "work")
      .compile({ name: "g", ...compileOptions() });
    const error = await captureError(graph.invoke({}, thread));
    expect(error.code).toBe("InvalidGraph");
    expect(error.message).toEqual(mentioningNode());
    expect(error.message).toMatch(/nowhere|undefined/);
  });

  class Money {}
  it.each([
    ["a number", 5, "number"],
    ["a string", "done", "string"],
    ["true", true, "boolean"],
    ["a list of numbers", [1, 2], "number"],
    ["a list of lists", [[["log"]]], "list"],
    ["a class instance", new Money(), "Money"],
    ["a date", new Date(0), "Date"],
    ["a map", new Map([["log", ["x"]]]), "Map"],
    ["a function", () => ({}), "function"],
    ["a symbol", Symbol("x"), "symbol"],
    ["a bigint", 5n, "bigint"],
  ])("fails a node that returns %s", async (_what, returned, described) => {
    const error = await captureError(graphWithNode(() => returned, compileOptions()).invoke({}, thread));
    expect(error).toMatchObject({ code: "NodeFailed", details: { node: "work" } });
    expect(error.message).toEqual(mentioningNode(described));
  });

  it("rejects a write to an unknown channel", async () => {
    const error = await captureError(graphWithNode(() => ({ typo: 1 }), compileOptions()).invoke({}, thread));
    expect(error).toMatchObject({ code: "InvalidGraph", details: { node: "work", channel: "typo" } });
    expect(error.message).toEqual(mentioningNode("typo"));
  });

  it("rejects a Command whose update is not an object", async () => {
    const error = await captureError(
      graphWithNode(() => new Command({ update: 5 as never }), compileOptions()).invoke({}, thread),
    );
    expect(error).toMatchObject({ code: "NodeFailed", message: mentioningNode("number") });
  });

  const trap = Object.defineProperty({ name: "Trap" }, "message", {
    get() {
      throw new Error("getter failed");
    },
  });
  const proxied = new Proxy(
    {},
    {
      get() {
        throw new Error("trap failed");
      },
      has() {
        throw new Error("trap failed");
      },
      getPrototypeOf() {
        throw new Error("trap failed");
      },
    },
  );
  it.each([
    ["a string", "no", '"no"'],
    ["undefined", undefined, "undefined"],
    ["null", null, "null"],
    ["a number", 5, "5"],
    ["a frozen object", Object.freeze({ reason: "no" }), "object"],
    ["a frozen error", Object.freeze(new Error("cold")), "cold"],
    ["an object whose getters throw", trap, undefined],
    ["an error whose message is a symbol", Object.assign(new Error(), { message: Symbol("m") }), undefined],
    ["a proxy whose traps throw", proxied, undefined],
    ["a revoked proxy", revokedProxy(), undefined],
    ["a revoked function", revokedProxy(() => undefined), undefined],
    ["an object with a message", { message: "quota exceeded" }, "quota exceeded"],
    ["a function", () => undefined, "function"],
  ])("reports NodeFailed if a sync, async or retried node throws %s", async (_what, thrown, described) => {
    const throws = () => {
      throw thrown;
    };
    const options = { retryPolicy: { initialInterval: 0, maxAttempts: 2, retryOn: () => true } };
    for (const graph of [
      graphWithNode(throws, compileOptions()),
      graphWithNode(async () => throws(), compileOptions()),
      graphWithNode(throws, compileOptions(), options),
    ]) {
      const error = await captureError(graph.invoke({}, thread));
      expect(error).toMatchObject({ code: "NodeFailed", details: { node: "work" } });
      expect(error.message).toEqual(described ? mentioningNode(described) : mentioningNode());
      // An error raised while inspecting the thrown value must not replace it.
      expect(error.message).not.toMatch(/getter failed|trap failed|has been revoked|Cannot convert a Symbol/);
    }
    const handled = graphWithNode(throws, compileOptions(), { errorHandler: () => ({ log: ["handled"] }) });
    expect((await handled.invoke({}, { threadId: "handled" })).log).toEqual(["handled"]);
  });

  it("fails a node that returns a throwing thenable", async () => {
    const bad = {
      // biome-ignore lint/suspicious/noThenProperty: the test needs a broken thenable
      then() {
        throw new Error("then() failed");
      },
    };
    expect((await captureError(graphWithNode(() => bad, compileOptions()).invoke({}, thread))).message).toEqual(
      mentioningNode("then() failed"),
    );
    const throwingGetter = {
      // biome-ignore lint/suspicious/noThenProperty: the test needs a broken thenable
      get then() {
        throw new Error("getter failed");
      },
    };
    expect(
      (await captureError(graphWithNode(() => throwingGetter, compileOptions()).invoke({}, thread))).message,
    ).toEqual(mentioningNode("getter failed"));
  });

  it("attributes a conditional edge's error to its source node", async () => {
    const graph = new StateGraph(spec)
      .addNode("work", () => undefined)
      .addConditionalEdges("work", () => {
        throw null;
      })
      .addEdge(START, "work")
      .compile({ name: "g", ...compileOptions() });
    expect((await captureError(graph.invoke({}, thread))).message).toEqual(mentioningNode("null"));
  });

  it("names the writers if a channel rejects a write", async () => {
    const failingReducer = () => {
      throw new Error("too much");
    };
    const spec = { sum: Annotation<number>({ reducer: failingReducer, default: () => 0 }), hint: ephemeral<string>() };
    const graph = new StateGraph({ ...spec, log: listChannel() })
      .addNode("add", () => ({ sum: 1 }))
      .addNode({ a: () => ({ hint: "a" }), b: () => ({ hint: "b" }) })
      .addConditionalEdges(START, ({ log }) => (log.length === 0 ? "add" : ["a", "b"]), ["add", "a", "b"])
      .compile({ name: "g", ...compileOptions() });
    const reduced = await captureError(graph.invoke({}, thread));
    expect(reduced).toMatchObject({ code: "NodeFailed", message: mentioning("g", "add", "sum", "too much") });
    const conflict = await captureError(graph.invoke({ log: ["both"] }, { threadId: "other" }));
    expect(conflict).toMatchObject({ code: "InvalidGraph", message: mentioning("g", '"a"', '"b"', "hint") });
  });

  it("ends a hanging node on timeout or cancellation", async () => {
    const hangs = async () => await new Promise(() => undefined);
    const timeoutError = await captureError(graphWithNode(hangs, compileOptions(), { timeout: 20 }).invoke({}, thread));
    expect(timeoutError).toMatchObject({
      code: "Timeout",
      details: { kind: "run", limitMs: 20 },
      message: mentioningNode(20),
    });

    let started = false;
    const graph = graphWithNode(() => {
      started = true;
      return hangs();
    }, compileOptions());
    const controller = new AbortController();
    const end = captureError(graph.invoke({}, { threadId: "other", signal: controller.signal }));
    await until(() => started, { what: "the node to start" });
    controller.abort();
    expect(await end).toMatchObject({ code: "Cancelled" });
  });

  it("fails a flooded stream with ResourceExhausted and lets the node finish", async () => {
    const chunk = "x".repeat(100_000);
    let emitted = 0;
    let ended = false;
    const graph = graphWithNode(async (_state: unknown, ctx: { stream(data: unknown): void }) => {
      // Overflows the stream buffer without yielding to the reader.
      for (let i = 0; i < 2_000; i++) {
        ctx.stream(chunk);
        emitted++;
      }
      await Promise.resolve();
      ended = true;
    }, compileOptions());
    const read = async () => {
      let got = 0;
      for await (const _part of graph.stream({}, { ...thread, streamMode: "custom" })) got++;
      return got;
    };
    const error = await captureError(read());
    expect(error).toMatchObject({ code: "ResourceExhausted" });
    await until(() => ended, { what: "the node to finish" });
    expect(emitted).toBe(2_000);
  });

  it("applies backpressure between supersteps if the reader is slow", async () => {
    let steps = 0;
    const graph = new StateGraph(spec)
      .addNode("work", (_state, ctx) => {
        steps++;
        for (let i = 0; i < 100; i++) ctx.stream(`${steps}.${i}`);
      })
      .addConditionalEdges("work", () => (steps < 60 ? "work" : END), ["work", END])
      .addEdge(START, "work")
      .compile({ name: "g", ...compileOptions() });
    const parts = graph.stream({}, { ...thread, streamMode: "custom", maxSteps: 100 })[Symbol.asyncIterator]();
    expect((await parts.next()).value).toBe("1.0");
    for (let turn = 0; turn < 200; turn++) await new Promise((resolve) => setImmediate(resolve));
    // The reader has stopped, so the run pauses once about 1,000 events are buffered.
    expect(steps).toBeLessThan(20);
    let count = 1;
    for (let part = await parts.next(); !part.done; part = await parts.next()) count++;
    expect([count, steps]).toEqual([6_000, 60]);
  });
});

function revokedProxy(target: object = {}): object {
  const { proxy, revoke } = Proxy.revocable(target, {});
  revoke();
  return proxy;
}

describe("unserializable values", () => {
  class Point {
    readonly x = 1;
  }
  const circular: Record<string, unknown> = {};
  circular.self = circular;

  it.each([
    ["a function", { a: [1, { run: () => undefined }] }, "value.a[1].run"],
    ["a symbol", { key: Symbol("x") }, "value.key"],
    ["a class instance", [new Point()], "value[0]"],
    ["a circular reference", circular, "value.self"],
    ["a promise", { later: Promise.resolve(1) }, "value.later"],
    ["a map with a function in it", new Map([["k", () => undefined]]), "value"],
    ["a getter", Object.defineProperty({}, "g", { enumerable: true, get: () => 1 }), "value.g"],
  ])(
    "rejects %s in the state with graph, node and path, and leaves the thread unchanged",
    async (_what, value, path) => {
      let bad = true;
      const graph = graphWithNode(() => ({ value: bad ? value : "fine", log: ["worked"] }), {
        checkpointer: new MemorySaver(),
      });
      const error = await captureError(graph.invoke({ log: ["in"] }, thread));
      expect(error).toMatchObject({ code: "StateNotSerializable" });
      expect(error.message).toEqual(mentioningNode(path));
      expect(error.details).toMatchObject({ graph: "g", node: "work" });
      expect((await graph.getState(thread))?.values).toEqual({ log: ["in"] });
      bad = false;
      expect(await graph.invoke(null, thread)).toEqual({ value: "fine", log: ["in", "worked"] });
    },
  );

  it("are rejected in an input, a Send, an interrupt and a parallel task's writes", async () => {
    const checkpointer = new MemorySaver();
    const fn = () => undefined;
    expect(
      (await captureError(graphWithNode(fn, { checkpointer }).invoke({ value: { fn } }, thread))).message,
    ).toContain("value.fn");

    const sends = new StateGraph(spec)
      .addNode("work", fn)
      .addConditionalEdges(START, () => new Send("work", { deep: [fn] }), ["work"])
      .compile({ name: "g", checkpointer });
    await expect(sends.invoke({}, { threadId: "send" })).rejects.toMatchObject({
      code: "StateNotSerializable",
      details: { graph: "g" },
    });
    const sending = new StateGraph(spec)
      .addNode("work", () => undefined)
      .addNode("then", fn)
      .addEdge(START, "work")
      .addConditionalEdges("work", () => new Send("then", { deep: [fn] }), ["then"])
      .compile({ name: "g", checkpointer });
    const sendError = await captureError(sending.invoke({}, { threadId: "sending" }));
    expect(sendError).toMatchObject({
      code: "StateNotSerializable",
      details: { graph: "g", node: "work", path: 'Send("then").args.deep[0]' },
    });

    const asks = graphWithNode(
      (_state: unknown, ctx: { interrupt(value: unknown): unknown }) => void ctx.interrupt({ fn }),
      {
        checkpointer,
      },
    );
    const interruptError = await captureError(asks.invoke({}, { threadId: "ask" }));
    expect(interruptError).toMatchObject({
      code: "StateNotSerializable",
      details: { graph: "g", node: "work", path: "interrupt.fn" },
    });

    const both = new StateGraph(spec)
      .addNode({ work: () => ({ value: { fn } }), other: async () => ({ log: ["other"] }) })
      .addEdge(START, "work")
      .addEdge(START, "other")
      .compile({ name: "g", checkpointer });
    const error = await captureError(both.invoke({}, { threadId: "both" }));
    expect(error).toMatchObject({ code: "StateNotSerializable" });
    expect(error.details).toMatchObject({ graph: "g", node: "work", path: "value.fn" });
  });

  it("are allowed without a checkpointer", async () => {
    const graph = graphWithNode(() => ({ value: new Point() }));
    expect((await graph.invoke({})).value).toBeInstanceOf(Point);
  });
});

describe("a reducer or default that returns a promise", () => {
  const later = async <T>(value: T): Promise<T> => value;
  const specs = {
    reducer: { value: Annotation<unknown>({ reducer: (_a, b) => later(b), default: () => 0 }) },
    default: { value: Annotation<unknown>({ reducer: (_a, b) => b, default: () => later(0) }) },
    "reducer that rejects": {
      value: Annotation<unknown>({ reducer: () => Promise.reject(new Error("no")), default: () => 0 }),
    },
  };

  it.each(Object.entries(specs))(
    "%s: fails and names the channel, with and without a checkpointer",
    async (_what, channels) => {
      const graph = new StateGraph(channels).addNode("work", () => ({ value: 1 })).addEdge(START, "work");
      for (const checkpointer of [undefined, new MemorySaver()]) {
        const run = graph.compile({ name: "g", ...(checkpointer ? { checkpointer } : {}) }).invoke({}, thread);
        const thrown = await run.then(
          () => undefined,
          (error: AgentmaticError) => error,
        );
        expect(thrown).toMatchObject({ code: "InvalidGraph", details: { channel: "value" } });
        expect(thrown?.message).toContain("promise");
      }
    },
  );
});
