/** Streaming on a cluster: event shapes, run settings, backpressure, interrupts and time travel. */
import { expect, test } from "vitest";
import {
  type AgentmaticError,
  Annotation,
  Command,
  CompiledGraph,
  END,
  MemorySaver,
  type NodeContext,
  Send,
  START,
  StateGraph,
  type StreamMode,
} from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { until, waitUntilStable } from "../../../support/wait.ts";
import { InProcessCluster } from "../in-process-cluster.ts";

const list = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
const sum = () => Annotation<number>({ reducer: (a, b) => a + b, default: () => 0 });

/** Covers every kind of step, including a subgraph that interrupts. */
function allStepKindsGraph() {
  const state = { log: list(), sum: sum(), who: Annotation<string> };
  const inner = new StateGraph(state)
    .addNode("first", (_state, ctx) => {
      ctx.stream("from inside");
      return { sum: 10 };
    })
    .addNode("question", (_state, ctx) => ({ who: ctx.interrupt<string>("who?") }))
    .addEdge(START, "first")
    .addEdge("first", "question")
    .compile({ name: "inner" });
  const stateless = new StateGraph({ log: list() })
    .addNode("only", () => ({ log: ["stateless"] }))
    .addEdge(START, "only")
    .compile({ name: "stateless", checkpointer: false });
  return new StateGraph(state)
    .addNode("talk", async (_state, ctx) => {
      ctx.stream({ streamsMessages: ctx.streamsMessages });
      for (const token of ["a", "b"]) ctx.streamMessage({ token }, { id: "m" });
      return { log: ["talk"] };
    })
    .addNode("part", async (item: { n: number }) => ({ log: [`part ${item.n}`], sum: item.n }))
    .addNode("twice", () => [new Command({ update: { log: ["x"] } }), new Command({ update: { log: ["y"] } })])
    .addNode("nothing", () => undefined)
    .addNode("inner", inner)
    .addNode("stateless", stateless)
    .addEdge(START, "talk")
    .addConditionalEdges("talk", () => [1, 2, 3].map((n) => new Send("part", { n })), ["part"])
    .addEdge("part", "twice")
    .addEdge("twice", "nothing")
    .addEdge("nothing", "stateless")
    .addEdge("stateless", "inner")
    .addEdge("inner", END)
    .compile({ name: "everything" });
}

const modes: StreamMode[] = ["values", "updates", "messages", "custom", "tasks", "checkpoints", "debug"];
const streamModes: (StreamMode | StreamMode[])[] = [...modes, modes];

async function read(graph: CompiledGraph, input: unknown, config: object): Promise<unknown[]> {
  const parts: unknown[] = [];
  for await (const part of graph.stream(input as never, config)) parts.push(part);
  return JSON.parse(JSON.stringify(parts, (key, value) => (key === "timestamp" ? "" : value)));
}

/** The application either hosts the coordinator or is a client of peers. */
const clientKinds = ["bind", "asClient"] as const;

for (const durability of ["sync", "async", "exit"] as const) {
  test(`durability ${durability}: every mode gives the same sequence on a cluster as in one process, with and without subgraphs`, async () => {
    const graph = allStepKindsGraph() as unknown as CompiledGraph;
    await using cluster = await InProcessCluster.start([graph.plan]);
    const local = new CompiledGraph(graph.plan, { checkpointer: new MemorySaver({ store: new MemoryStore() }) });
    let count = 0;
    for (const clientKind of clientKinds) {
      const remote = cluster[clientKind](graph);
      for (const streamMode of streamModes) {
        for (const subgraphs of [false, true]) {
          const threadId = `t${count++}`;
          const config = { threadId, streamMode, subgraphs, durability };
          const beforeResume = await read(local, {}, { ...config, runId: `${threadId}-1` });
          expect(await read(remote, {}, { ...config, runId: `${threadId}-1` })).toEqual(beforeResume);
          const [open] = (await local.getState({ threadId }))!.interrupts;
          expect((await remote.getState({ threadId }))!.interrupts).toEqual([open]);
          const answer = new Command({ resume: { [open!.id]: "Ada" } });
          const afterResume = await read(local, answer, { ...config, runId: `${threadId}-2` });
          expect(await read(remote, answer, { ...config, runId: `${threadId}-2` })).toEqual(afterResume);
          expect(beforeResume.length + afterResume.length).toBeGreaterThan(1);
          expect((await remote.getState({ threadId }))?.values).toMatchObject({ who: "Ada", sum: 22 });
        }
      }
    }
  });
}

test("marks events from a worker whose commit is not yet durable", async () => {
  const graph = allStepKindsGraph();
  await using cluster = await InProcessCluster.start([graph.plan]);
  const remote = cluster.bind(graph);
  for (const durability of ["sync", "async", "exit"] as const) {
    const handle = await remote.start({}, { threadId: durability, durability }, ["updates"]);
    const marks = new Set<unknown>();
    for await (const { durable, seq } of handle.events) if (seq > 0) marks.add(durable);
    expect([...marks]).toEqual([durability === "sync" ? undefined : false]);
  }
});

test("passes run settings to nodes on the worker", async () => {
  const seen: Record<string, unknown>[] = [];
  let running = 0;
  let maxRunning = 0;
  const graph = new StateGraph({ log: list() }, Annotation.Root({ tenant: Annotation<string> }))
    .addNode("look", (_state, ctx) => {
      const { context, budget, deadlineMs, streamsMessages } = ctx;
      seen.push({ context, budget, deadline: deadlineMs !== undefined, streamsMessages });
      return { log: ["look"] };
    })
    .addNode("part", async () => {
      maxRunning = Math.max(maxRunning, ++running);
      await new Promise((resolve) => setTimeout(resolve));
      running--;
      return { log: ["part"] };
    })
    .addNode("last", () => ({ log: ["last"] }))
    .addEdge(START, "look")
    .addConditionalEdges("look", () => Array.from({ length: 6 }, () => new Send("part", {})), ["part"])
    .addEdge("part", "last")
    .compile({ name: "settings" });
  await using cluster = await InProcessCluster.start([graph.plan]);
  const remote = cluster.bind(graph);
  const config = {
    threadId: "t",
    context: { tenant: "acme" },
    budget: { tokens: 1_000, cost: 2 },
    maxConcurrency: 2,
    interruptBefore: ["last"],
    timeout: 60_000,
    durability: "async",
    streamMode: "messages",
  } as const;
  for await (const _ of remote.stream({}, config)) expect.fail("Expected no message events");
  expect(seen).toEqual([
    { context: { tenant: "acme" }, budget: { tokens: 1_000, cost: 2 }, deadline: true, streamsMessages: true },
  ]);
  expect(maxRunning).toBe(2);
  expect((await remote.getState({ threadId: "t" }))?.next).toEqual(["last"]);
  expect((await remote.invoke(null, { threadId: "t" })).log.at(-1)).toBe("last");
  await remote.invoke({}, { threadId: "u", interruptAfter: ["look"] });
  expect((await remote.getState({ threadId: "u" }))?.next).toHaveLength(6);
});

test("without a shared store the settings travel with the run", async () => {
  const seen: unknown[] = [];
  const graph = new StateGraph({ log: list() })
    .addNode("look", (_state, { context, deadlineMs }) => {
      seen.push([context, deadlineMs !== undefined]);
      return { log: ["look"] };
    })
    .addNode("last", () => ({ log: ["last"] }))
    .addEdge(START, "look")
    .addEdge("look", "last")
    .compile({ name: "apart" });
  await using cluster = await InProcessCluster.start([graph.plan], { workers: 1, privateStores: true });
  const remote = cluster.bind(graph);
  const config = { threadId: "t", context: { a: 1 }, timeout: 60_000, interruptBefore: ["last"] };
  expect((await remote.invoke({}, config)).log).toEqual(["look"]);
  expect(seen).toEqual([[{ a: 1 }, true]]);
  expect((await remote.invoke(null, { threadId: "t" })).log).toEqual(["look", "last"]);
});

function counterGraph(steps: number, makeEvent: (n: number) => unknown) {
  const ran = { steps: 0, commits: 0 };
  const graph = new StateGraph({ n: Annotation<number> })
    .addNode("step", (state, ctx) => {
      ran.steps++;
      ctx.stream(makeEvent(state.n));
      return { n: state.n + 1 };
    })
    .addEdge(START, "step")
    .addConditionalEdges("step", ({ n }) => (n < steps ? "step" : END))
    .compile({ name: "counting", maxSteps: 100_000 });
  return { ran, graph };
}

test.each(clientKinds)(
  "%s: a slow reader applies backpressure to the worker and loses no events",
  async (clientKind) => {
    const { ran, graph } = counterGraph(6_000, (n) => n);
    await using cluster = await InProcessCluster.start([graph.plan], { workers: 1 });
    const events = cluster[clientKind](graph).stream({ n: 0 }, { threadId: "t", streamMode: "custom" });
    expect((await events.next()).value).toBe(0);
    const stepsAtPause = await waitUntilStable(() => ran.steps);
    expect(stepsAtPause).toBeGreaterThan(1_000);
    // The worker, coordinator and client each buffer 1,024 events, and more are in flight.
    expect(stepsAtPause).toBeLessThan(4_000);
    const received: unknown[] = [0];
    for await (const part of events) received.push(part);
    expect(received).toEqual(Array.from({ length: 6_000 }, (_, n) => n));
  },
);

test.each(clientKinds)("%s: limits buffered events by size", async (clientKind) => {
  const { ran, graph } = counterGraph(400, () => "x".repeat(100_000));
  await using cluster = await InProcessCluster.start([graph.plan], { workers: 1 });
  const events = cluster[clientKind](graph).stream({ n: 0 }, { threadId: "t", streamMode: "custom" });
  await events.next();
  expect(await waitUntilStable(() => ran.steps)).toBeLessThan(200);
  let rest = 1;
  for await (const _ of events) rest++;
  expect(rest).toBe(400);
});

test("releases backpressure when the reader leaves or the coordinator closes", async () => {
  const { ran, graph } = counterGraph(4_000, (n) => n);
  const cluster = await InProcessCluster.start([graph.plan], { workers: 1 });
  const remote = cluster.bind(graph);
  const first = remote.stream({ n: 0 }, { threadId: "t", runId: "r", streamMode: "custom" });
  await first.next();
  await waitUntilStable(() => ran.steps);
  await first.return();
  expect(await remote.invoke({ n: 0 }, { threadId: "t", runId: "r" })).toEqual({ n: 4_000 });
  ran.steps = 0;
  const second = remote.stream({ n: 0 }, { threadId: "u", runId: "s", streamMode: "custom" });
  await second.next();
  await waitUntilStable(() => ran.steps);
  await cluster.coordinator.close();
  await until(async () => (await cluster.saver.getRun("s"))?.state.status === "succeeded", { what: "the run to end" });
  expect(ran.steps).toBe(4_000);
});

test("a superstep that overflows the buffer fails the stream but not the run", async () => {
  const graph = new StateGraph({ done: Annotation<boolean> })
    .addNode("flood", async (_state, ctx) => {
      for (let i = 0; i < 60; i++) {
        ctx.stream("x".repeat(1_000_000));
        await new Promise((resolve) => setTimeout(resolve));
      }
      return { done: true };
    })
    .addEdge(START, "flood")
    .compile({ name: "flood" });
  await using cluster = await InProcessCluster.start([graph.plan], { workers: 1 });
  const remote = cluster.bind(graph);
  const events = remote.stream({}, { threadId: "t", runId: "r", streamMode: "custom" });
  await events.next();
  await until(async () => (await cluster.saver.getRun("r"))?.state.status === "succeeded", { what: "the run to end" });
  const reading = async () => {
    for await (const _ of events);
  };
  await expect(reading()).rejects.toMatchObject({ code: "ResourceExhausted" });
  expect(await remote.invoke({}, { threadId: "t", runId: "r" })).toEqual({ done: true });
});

test("fails a queued run with DeadlineExceeded when its timeout expires", async () => {
  let release = () => {};
  const graph = new StateGraph({ log: list() })
    .addNode("hold", async () => {
      await new Promise<void>((resolve) => {
        release = resolve;
      });
      return { log: ["held"] };
    })
    .addEdge(START, "hold")
    .compile({ name: "hold" });
  await using cluster = await InProcessCluster.start([graph.plan], { workers: 1, worker: { slots: 1 } });
  const remote = cluster.bind(graph);
  const first = remote.invoke({}, { threadId: "t" });
  await until(() => cluster.workers[0]!.active === 1, { what: "the slot to be taken" });
  const queued = remote.invoke({}, { threadId: "u", timeout: 50 });
  const behind = remote.invoke({}, { threadId: "t", timeout: 50 });
  for (const late of await Promise.allSettled([queued, behind])) {
    const error = (late as PromiseRejectedResult).reason as AgentmaticError;
    expect(error).toMatchObject({ code: "DeadlineExceeded", details: { waiting: expect.any(String) } });
  }
  const running = remote.invoke({}, { threadId: "v", timeout: 2_000 });
  release();
  expect((await first).log).toEqual(["held"]);
  expect(((await running.catch((thrown: unknown) => thrown)) as AgentmaticError).code).toBe("DeadlineExceeded");
});

test("supports resume with update and goto, time travel and forks on workers", async () => {
  const node = (name: string) => (_state: unknown, _ctx: NodeContext) => ({ log: [name] });
  const graph = new StateGraph({ log: list(), who: Annotation<string> })
    .addNode("a", node("a"))
    .addNode("ask", (_state, ctx) => ({ who: ctx.interrupt<string>("who?") }), { ends: ["side"] })
    .addNode("side", node("side"))
    .addNode("z", node("z"))
    .addEdge(START, "a")
    .addEdge("a", "ask")
    .addEdge("ask", "z")
    .addEdge("side", END)
    .compile({ name: "travel" });
  await using cluster = await InProcessCluster.start([graph.plan]);
  const remote = cluster.bind(graph);
  const config = { threadId: "t" };
  const first = await remote.invoke({}, config);
  expect(first.__interrupt__).toMatchObject([{ value: "who?" }]);
  const done = await remote.invoke(new Command({ resume: "me", update: { log: ["updated"] }, goto: "side" }), config);
  expect(done).toEqual({ log: ["a", "updated", "side", "z"], who: "me" });
  const history = [];
  for await (const snapshot of remote.getStateHistory(config)) history.push(snapshot);
  expect(history.map(({ next }) => next)).toEqual([[], ["z"], ["ask", "side"], ["a"]]);
  const before = history.find(({ next }) => next[0] === "ask")!;
  const forked = await remote.updateState(before.config, { log: ["edited"] }, "a");
  expect((await remote.getState(forked))?.values.log).toEqual(["a", "updated", "edited"]);
  const again = await remote.invoke(null, forked);
  expect(again.__interrupt__).toMatchObject([{ value: "who?" }]);
  expect(await remote.invoke(new Command({ resume: "you" }), config)).toEqual({
    log: ["a", "updated", "edited", "z"],
    who: "you",
  });
  const replayed = await remote.invoke(new Command({ resume: "they" }), {
    ...config,
    checkpointId: before.checkpointId,
  });
  expect(replayed).toMatchObject({ who: "they" });
  const copy = await remote.branch({ ...config, checkpointId: history[0]!.checkpointId }, "other");
  expect((await remote.getState(copy))?.values).toEqual(done);
});
