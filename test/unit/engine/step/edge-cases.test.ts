/** Regression tests for unusual graphs. */
import { expect, test } from "vitest";
import { AgentmaticError } from "../../../../src/errors.ts";
import { Annotation, Command, END, MemorySaver, Send, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { errorWith, invalidField, mentioning } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";

const list = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });

/** Wraps a saver and replaces one method. */
function withMethod<K extends keyof Saver>(saver: MemorySaver, key: K, method: Saver[K]): Saver {
  return new Proxy<Saver>(saver, {
    get(target, name) {
      if (name === key) return method;
      const value = Reflect.get(target, name, target) as unknown;
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}

test("fails the run without retrying if a superstep has too many tasks", async () => {
  const saver = new MemorySaver();
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("split", () => ({ n: 1 }))
    .addNode("work", () => undefined)
    .addEdge(START, "split")
    .addConditionalEdges("split", () => Array.from({ length: 10_001 }, () => new Send("work", 1)), ["work"])
    .compile({ checkpointer: saver });
  await expect(graph.invoke({ n: 0 }, { threadId: "t", runId: "r" })).rejects.toThrow(
    errorWith("ResourceExhausted", {}, 10_001),
  );
  expect((await saver.getRun("r"))?.state.status).toBe("failed");
});

test("does not rerun a finished task whose writes are in flight when a sibling fails", async () => {
  let attempts = 0;
  const memory = new MemorySaver();
  const writeStarted = Promise.withResolvers<void>();
  const saver = withMethod(memory, "putWrites", async (batch) => {
    writeStarted.resolve();
    if (attempts++ === 0) throw new AgentmaticError("Unavailable", "once");
    return await memory.putWrites(batch);
  });
  let quick = 0;
  let fails = true;
  const graph = new StateGraph({ log: list() })
    .addNode("quick", () => {
      quick++;
      return { log: ["quick"] };
    })
    .addNode("slow", async () => {
      await writeStarted.promise;
      await Promise.resolve();
      if (fails) throw new Error("no");
      return { log: ["slow"] };
    })
    .addEdge(START, "quick")
    .addEdge(START, "slow")
    .compile({ checkpointer: saver });
  await expect(graph.invoke({}, { threadId: "t" })).rejects.toMatchObject({ code: "NodeFailed" });
  fails = false;
  expect((await graph.invoke(null, { threadId: "t" })).log).toEqual(["quick", "slow"]);
  expect(quick).toBe(1);
});

/** Builds a graph whose conditional edge at `from` interrupts to get its target. */
function graphWithInterruptingEdge(from: string) {
  const graph = new StateGraph({ log: list() })
    .addNode("a", () => ({ log: ["a"] }))
    .addNode("b", () => ({ log: ["b"] }));
  if (from !== START) graph.addEdge(START, from as "a");
  return graph.addConditionalEdges(from as "a", (_s, ctx) => ctx.interrupt<"a">("where to?"), ["a", "b"]);
}

test("rejects an interrupt in the root graph's START edge and stores nothing", async () => {
  const graph = graphWithInterruptingEdge(START).compile({ name: "lost", checkpointer: new MemorySaver() });
  const unsupported = {
    code: "Unsupported",
    details: { node: START },
    message: mentioning('"lost"', "interrupt"),
  };
  await expect(graph.invoke({ log: ["in"] }, { threadId: "t" })).rejects.toMatchObject(unsupported);
  await expect(graph.updateState({ threadId: "t" }, { log: ["in"] }, START)).rejects.toMatchObject(unsupported);
  await expect(graphWithInterruptingEdge(START).compile({ name: "lost" }).invoke({})).rejects.toMatchObject(
    unsupported,
  );
  expect(await graph.getState({ threadId: "t" })).toBeUndefined();
});

test("rejects updateState as a node whose conditional edge interrupts, and keeps the pending interrupt", async () => {
  const graph = graphWithInterruptingEdge("a").compile({ name: "lost", checkpointer: new MemorySaver() });
  const thread = { threadId: "t" };
  await graph.invoke({}, thread);
  const unsupported = {
    code: "Unsupported",
    details: { node: "a" },
    message: mentioning('"lost"', "asNode"),
  };
  await expect(graph.updateState(thread, { log: ["edit"] }, "a")).rejects.toMatchObject(unsupported);
  expect((await graph.invoke(new Command({ resume: "b" }), thread)).log).toEqual(["a", "b"]);
});

test("allows an interrupt in a subgraph's START edge, separately for each call", async () => {
  const inner = graphWithInterruptingEdge(START).compile({ name: "inner" });
  const graph = new StateGraph({ log: list() })
    .addNode("calls", async (_s, ctx) => {
      const [first, second] = await Promise.all([inner.invoke({ log: ["1"] }, ctx), inner.invoke({ log: ["2"] }, ctx)]);
      return { log: [...first.log, ...second.log] };
    })
    .addEdge(START, "calls")
    .compile({ checkpointer: new MemorySaver() });
  const thread = { threadId: "t" };
  const { __interrupt__: pending = [] } = (await graph.invoke({}, thread)) as { __interrupt__?: { id: string }[] };
  expect(pending).toHaveLength(2);
  const resume = { [pending[0]!.id]: "a", [pending[1]!.id]: "b" };
  expect((await graph.invoke(new Command({ resume }), thread)).log).toEqual(["1", "a", "2", "b"]);
});

test("cancels a run whose conditional START edge hangs", async () => {
  const abort = new AbortController();
  const begun = Promise.withResolvers<void>();
  const graph = new StateGraph({ log: list() })
    .addNode("a", () => ({ log: ["a"] }))
    .addConditionalEdges(START, () => {
      begun.resolve();
      return new Promise<string>(() => {});
    }, ["a"])
    .compile({ checkpointer: new MemorySaver() });
  const running = graph.invoke({}, { threadId: "t", signal: abort.signal }).catch((thrown) => thrown);
  await begun.promise;
  abort.abort();
  expect(await running).toMatchObject({ code: "Cancelled" });
});

test("cancels a run that is blocked by stream backpressure", async () => {
  const abort = new AbortController();
  const emitted = Promise.withResolvers<void>();
  const graph = new StateGraph({ log: list() })
    .addNode("talk", (_s, ctx) => {
      for (let i = 0; i < 1_100; i++) ctx.stream(i);
      emitted.resolve();
      return { log: ["talk"] };
    })
    .addNode("next", () => ({ log: ["next"] }))
    .addEdge(START, "talk")
    .addEdge("talk", "next")
    .compile({ checkpointer: new MemorySaver() });
  const handle = await graph.start({}, { threadId: "t", signal: abort.signal }, ["custom"]);
  await emitted.promise;
  await until(async () => (await graph.getState({ threadId: "t" }))?.next[0] === "next", {
    what: "the first superstep to be committed",
  });
  abort.abort();
  expect(await handle.end).toMatchObject({ status: "cancelled" });
});

test("streaming updates does not change the outcome of a run with unserializable updates", async () => {
  const graph = new StateGraph({
    n: Annotation<number, (n: number) => number>({ reducer: (n, change) => change(n), default: () => 1 }),
  })
    .addNode("add", () => ({ n: (n) => n + 1 }))
    .addNode("again", () => ({ n: (n) => n + 1 }))
    .addEdge(START, "add")
    .addEdge("add", "again")
    .compile({ checkpointer: new MemorySaver() });
  const invoked = await graph.invoke({}, { threadId: "a" }).catch((thrown: AgentmaticError) => thrown.code);
  const streamed = await (async () => {
    for await (const _part of graph.stream({}, { threadId: "b", streamMode: "updates" }));
    return (await graph.getState({ threadId: "b" }))?.values;
  })().catch((thrown: AgentmaticError) => thrown.code);
  expect(streamed).toEqual(invoked);
});

test("fails the run and names the channel if a default throws", async () => {
  const saver = new MemorySaver();
  const graph = new StateGraph({
    log: Annotation<string[]>({
      reducer: (a, b) => [...a, ...b],
      default: () => {
        throw new Error("no default");
      },
    }),
  })
    .addNode("a", () => ({ log: ["a"] }))
    .addEdge(START, "a")
    .compile({ checkpointer: saver });
  await expect(graph.invoke({}, { threadId: "t", runId: "r" })).rejects.toThrow(
    errorWith("InvalidGraph", { channel: "log" }, "no default"),
  );
  expect((await saver.getRun("r"))?.state.status).toBe("failed");
});

test("fails the run and names the channel if a reducer throws, even a retryable error", async () => {
  const saver = new MemorySaver();
  const graph = new StateGraph({
    log: Annotation<string[], string>({
      reducer: () => {
        throw new AgentmaticError("Unavailable", "a price list cannot be reached");
      },
      default: () => [],
    }),
  })
    .addNode("a", () => ({ log: "a" }))
    .addEdge(START, "a")
    .compile({ checkpointer: saver });
  await expect(graph.invoke({}, { threadId: "t", runId: "r" })).rejects.toThrow(
    errorWith("NodeFailed", { channel: "log" }),
  );
  expect((await saver.getRun("r"))?.state.status).toBe("failed");
});

function interruptingGraph() {
  return new StateGraph({ log: list() })
    .addNode("ask", (_s, ctx) => ({ log: [ctx.interrupt<string>("well?")] }))
    .addEdge(START, "ask")
    .compile({ checkpointer: new MemorySaver() });
}

test("resumes a fork of an interrupted checkpoint with a different value", async () => {
  const graph = interruptingGraph();
  await graph.invoke({}, { threadId: "t" });
  const pending = await graph.getState({ threadId: "t" });
  expect((await graph.invoke(new Command({ resume: "yes" }), { threadId: "t" })).log).toEqual(["yes"]);
  const fork = { threadId: "t", checkpointId: pending!.checkpointId };
  expect((await graph.invoke(new Command({ resume: "no" }), fork)).log).toEqual(["no"]);
});

test("reruns every task of a fork's first superstep", async () => {
  const ran: string[] = [];
  const graph = new StateGraph({ log: list() })
    .addNode("a", () => {
      ran.push("a");
      return { log: ["a"] };
    })
    .addNode("b", async () => {
      await new Promise((resolve) => setImmediate(resolve));
      ran.push("b");
      return { log: ["b"] };
    })
    .addEdge(START, "a")
    .addEdge(START, "b")
    .compile({ checkpointer: new MemorySaver() });
  await graph.invoke({}, { threadId: "t", runId: "r" });
  const fork = { threadId: "t", checkpointId: "r.0" };
  expect((await graph.invoke(null, fork)).log).toEqual(["a", "b"]);
  expect(ran).toEqual(["a", "b", "a", "b"]);
});

test("applies an update that is sent with a resume value", async () => {
  const graph = interruptingGraph();
  await graph.invoke({}, { threadId: "t" });
  const answer = new Command({ resume: "yes", update: { log: ["noted"] } });
  expect((await graph.invoke(answer, { threadId: "t" })).log).toEqual(["noted", "yes"]);
});

test("fires a duplicated join once per cycle", async () => {
  const graph = new StateGraph({ log: list(), rounds: Annotation<number>() })
    .addNode("start", (s) => ({ rounds: s.rounds + 1 }))
    .addNode("a", () => ({ log: ["a"] }))
    .addNode("b1", () => undefined)
    .addNode("b", () => ({ log: ["b"] }))
    .addNode("join", () => ({ log: ["join"] }))
    .addEdge(START, "start")
    .addEdge("start", "a")
    .addEdge("start", "b1")
    .addEdge("b1", "b")
    .addEdge(["a", "b"], "join")
    .addEdge(["a", "b"], "join")
    .addConditionalEdges("join", (s) => (s.rounds < 2 ? "start" : END))
    .compile();
  expect((await graph.invoke({ rounds: 0 })).log).toEqual(["a", "b", "join", "a", "b", "join"]);
});

test("rejects input that is not a plain object before admitting the run", async () => {
  const saver = new MemorySaver();
  const graph = new StateGraph({ log: list() })
    .addNode("a", () => ({ log: ["a"] }))
    .addEdge(START, "a")
    .compile({ checkpointer: saver });
  for (const input of [[], new Map([["log", ["x"]]]), new Date(0), "text", 1, undefined]) {
    await expect(graph.invoke(input as never, { threadId: "t" })).rejects.toMatchObject({ code: "InvalidArgument" });
  }
  expect(await saver.listRuns({ limit: 10 })).toEqual([]);
});

test("shares a lease renewal among the tasks of a superstep after a process pause", async () => {
  let renewals = 0;
  const memory = new MemorySaver();
  const saver = withMethod(memory, "renew", async (batch) => {
    renewals++;
    await new Promise((resolve) => setTimeout(resolve, 5));
    return await memory.renew(batch);
  });
  let nowMs = 0;
  const ports = {
    ...systemPorts,
    clock: {
      // Like a real clock, this never returns the same time twice.
      monotonicMs: () => (nowMs += 0.001),
      wallMs: () => 0,
    },
  };
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("split", () => {
      // Simulates a process pause long enough to require a lease renewal.
      nowMs += 8_000;
      return { n: 1 };
    })
    .addNode("work", () => undefined)
    .addEdge(START, "split")
    .addConditionalEdges("split", () => Array.from({ length: 1_000 }, () => new Send("work", 1)), ["work"])
    .compile({ checkpointer: saver, ports });
  await graph.invoke({ n: 0 }, { threadId: "t" });
  expect(renewals).toBeLessThan(10);
});

test("delivers every event of the last superstep", async () => {
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("talk", (_s, ctx) => {
      for (let i = 0; i < 3_000; i++) ctx.stream(i);
      return { n: 1 };
    })
    .addEdge(START, "talk")
    .compile({ checkpointer: new MemorySaver() });
  const seen: unknown[] = [];
  for await (const part of graph.stream({ n: 0 }, { threadId: "t", streamMode: ["custom", "values"] })) seen.push(part);
  expect(seen.length).toBe(3_002);
  expect(seen.at(-1)).toEqual(["values", { n: 1 }]);
});

test("keeps idempotency keys distinct if IDs contain separators", async () => {
  const keys: string[] = [];
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("work", (_s, { idempotencyKey }) => void keys.push(idempotencyKey))
    .addEdge(START, "work");
  for (const [threadId, runId] of [
    ["a", "b/c"],
    ["a/b", "c"],
    ["a%2Fb", "c"],
  ]) {
    await graph.compile({ checkpointer: new MemorySaver() }).invoke({ n: 0 }, { threadId: threadId!, runId: runId! });
  }
  expect(new Set(keys).size).toBe(3);
});

test("keeps the order of more than 10,000 Send tasks", async () => {
  const order = Annotation<number[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
  const count = 12_000;
  const graph = new StateGraph({ order, done: Annotation<number>() })
    .addNode("split", () => undefined)
    .addNode<number>("work", (n) => (n % 1_000 === 0 ? { order: [n] } : undefined))
    .addEdge(START, "split")
    .addConditionalEdges("split", () => Array.from({ length: count }, (_, n) => new Send("work", n)), ["work"])
    .compile({ fanOutMax: count });
  const result = await graph.invoke({ done: 0 });
  expect(result.order).toEqual([...result.order].sort((a, b) => a - b));
  expect(() =>
    new StateGraph({ n: order })
      .addNode("a", () => undefined)
      .addEdge(START, "a")
      .compile({ fanOutMax: 100_001 }),
  ).toThrow(invalidField("fanOutMax"));
});

test.each(["sync", "async"] as const)("lets a node catch a subgraph's serialization error: %s", async (durability) => {
  const inner = new StateGraph({ value: Annotation<unknown>() })
    .addNode("keep", ({ value }) => ({ value: value === "bad" ? new WeakMap() : value }))
    .addEdge(START, "keep")
    .compile({ name: "inner" });
  const graph = new StateGraph({ log: list(), n: Annotation<number>() })
    .addNode("call", async (_state, context) => {
      const log: string[] = [];
      for (const value of ["good", "bad", "good", "bad"]) {
        const result = inner.invoke({ value }, context);
        log.push(
          await result.then(
            ({ value: output }) => String(output),
            (thrown: AgentmaticError) => thrown.code,
          ),
        );
      }
      return { log, n: 1 };
    })
    .addNode("after", () => ({ log: ["after"] }))
    .addEdge(START, "call")
    .addEdge("call", "after")
    .addEdge("after", END)
    .compile({ checkpointer: new MemorySaver() });
  const log = ["good", "StateNotSerializable", "good", "StateNotSerializable", "after"];
  expect(await graph.invoke({}, { threadId: "t", durability })).toEqual({ log, n: 1 });
  expect((await graph.getState({ threadId: "t" }))?.values).toEqual({ log, n: 1 });
});
