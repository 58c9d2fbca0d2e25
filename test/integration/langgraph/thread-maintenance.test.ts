// Pruning, deletion and expiry must not remove data that a state depends on, or take a live claim.
import { Annotation, Command, DeltaChannel, END, interrupt, Send, START, StateGraph } from "@langchain/langgraph";
import { emptyCheckpoint } from "@langchain/langgraph-checkpoint";
import { afterEach, describe, expect, it } from "vitest";
import { AgentmaticSaver } from "../../../adapters/langgraph/mod.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { type Ports, systemPorts } from "../../../src/ports.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { checkpointQueryMax, type PruneRequest, type Saver } from "../../../src/storage/checkpoint/saver.ts";
import { RegionalSaver, ThreadExpiry } from "../../../src/storage/savers.ts";
import { copyThread } from "../../../src/storage/transfer/mod.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import type { HarnessContext } from "../conformance/harness.ts";
import { chainGraph, Gate, type Graph, State } from "./sample-graphs.ts";
import { harnesses } from "./store-harnesses.ts";

const contexts: HarnessContext[] = [];

afterEach(async () => {
  for (const context of contexts.splice(0)) await context.dispose();
});

const thread = { configurable: { thread_id: "t" } };
const append = (all: string[] | undefined, more: readonly string[][]) => [...(all ?? []), ...more.flat()];

/** Builds a graph and a stateful subgraph that each have a DeltaChannel. */
function deltaGraph(checkpointer: AgentmaticSaver, snapshotFrequency = 100): Graph {
  const State = Annotation.Root({
    log: () => new DeltaChannel<string[], string[]>(append, { snapshotFrequency }),
    unused: () => new DeltaChannel<string[], string[]>(append),
  });
  const inner = new StateGraph(State)
    .addNode("b", () => ({ log: ["inner"] }))
    .addEdge(START, "b")
    .addEdge("b", END)
    .compile({ checkpointer: true });
  return new StateGraph(State)
    .addNode("a", () => ({ log: ["node"] }))
    .addNode("inner", async (_state, config) => {
      const { log } = await inner.invoke({}, config);
      return { log: [`${log.length}`] };
    })
    .addEdge(START, "a")
    .addEdge("a", "inner")
    .addEdge("inner", END)
    .compile({ checkpointer });
}

async function sendInput(graph: Graph, text: string): Promise<void> {
  await graph.invoke({ log: [text] }, { ...thread, metadata: { run_id: text } });
}

async function logOf(graph: Graph): Promise<unknown> {
  return (await graph.getState(thread)).values.log;
}

async function statesOf(graph: Graph): Promise<unknown[]> {
  const states = [];
  for await (const { values } of graph.getStateHistory(thread)) states.push(values.log);
  return states;
}

describe.each(harnesses.map((harness) => [harness.name, harness] as const))("a DeltaChannel over %s", (_, harness) => {
  async function open(): Promise<Saver> {
    const context = await harness.create();
    contexts.push(context);
    return await context.open();
  }

  it("keeps its value after a prune, and the thread continues", async () => {
    const graph = deltaGraph(new AgentmaticSaver(await open()));
    const checkpointer = graph.checkpointer as AgentmaticSaver;
    for (const text of ["1", "2"]) await sendInput(graph, text);
    await checkpointer.prune(["t"]);
    expect(await logOf(graph)).toEqual(["1", "node", "1", "2", "node", "2"]);
    await sendInput(graph, "3");
    expect(await logOf(graph)).toEqual(["1", "node", "1", "2", "node", "2", "3", "node", "3"]);
  });

  it("keeps its value when the runs that wrote it are deleted", async () => {
    const graph = deltaGraph(new AgentmaticSaver(await open()));
    const checkpointer = graph.checkpointer as AgentmaticSaver;
    for (const text of ["1", "2"]) await sendInput(graph, text);
    const before = await statesOf(graph);
    await checkpointer.deleteForRuns(["1", "2"]);
    expect(await statesOf(graph)).toEqual(before);
  });
});

describe("a DeltaChannel", () => {
  it("allows pruning of checkpoints older than its last snapshot", async () => {
    const graph = deltaGraph(new AgentmaticSaver(new MemorySaver()), 2);
    const checkpointer = graph.checkpointer as AgentmaticSaver;
    for (const text of ["1", "2", "3", "4"]) await sendInput(graph, text);
    const before = await statesOf(graph);
    await checkpointer.prune(["t"]);
    const after = await statesOf(graph);
    expect(after.length).toBeLessThan(before.length / 2);
    expect(after).toEqual(before.slice(0, after.length));
  });

  it("keeps its value if an invocation commits between planning and executing a prune", async () => {
    const Log = Annotation.Root({ log: () => new DeltaChannel<string[], string[]>(append, { snapshotFrequency: 3 }) });
    // In one of these cases the newest checkpoint is a snapshot and needs no ancestors.
    for (const earlier of [[], ["1"], ["1", "2"], ["1", "2", "3"]]) {
      const store = new MemorySaver();
      const writer = new AgentmaticSaver(store);
      const graph = new StateGraph(Log)
        .addNode("a", () => ({}))
        .addEdge(START, "a")
        .compile({ checkpointer: writer });
      const turn = async (id: string) => {
        await graph.invoke({ log: [id] }, thread);
        await writer.release();
      };
      for (const id of [...earlier, "last"]) await turn(id);
      let between: Promise<void> | undefined;
      const invokeThenPrune = async (request: PruneRequest) => {
        between ??= turn("new");
        await between;
        return await store.prune(request);
      };
      await new AgentmaticSaver(overrideMethods<Saver>(store, { prune: invokeThenPrune })).prune(["t"]);
      expect((await graph.getState(thread)).values.log).toEqual([...earlier, "last", "new"]);
    }
  });

  it("is pruned in finished subgraph calls and kept in an interrupted one", async () => {
    const checkpointer = new AgentmaticSaver(new MemorySaver());
    const Log = Annotation.Root({ log: () => new DeltaChannel<string[], string[]>(append) });
    const called = new StateGraph(Log)
      .addNode("a", () => ({ log: ["a"] }))
      .addNode("b", ({ log }) => ({ log: [log.includes("ask") ? interrupt<string, string>("what?") : "b"] }))
      .addEdge(START, "a")
      .addEdge("a", "b")
      .compile();
    const graph = new StateGraph(Annotation.Root({ text: Annotation<string>() }))
      .addNode("call", async ({ text }, config) => ({
        text: (await called.invoke({ log: [text] }, config)).log.join(),
      }))
      .addEdge(START, "call")
      .compile({ checkpointer });
    for (let turn = 0; turn < 20; turn++) await graph.invoke({ text: "in" }, thread);
    await graph.invoke({ text: "ask" }, thread);
    await checkpointer.prune(["t"]);
    const remaining = new Set<string>();
    for await (const { config } of checkpointer.list(thread)) remaining.add(config.configurable?.checkpoint_ns);
    // Calls that ended within the same millisecond may stay.
    expect(remaining.size).toBeLessThan(10);
    expect(await graph.invoke(new Command({ resume: "yes" }), thread)).toEqual({ text: "ask,a,yes" });
  });

  it.each([
    ["pruned", (checkpointer: AgentmaticSaver) => checkpointer.prune(["t"])],
    ["cleaned with deleteForRuns", (checkpointer: AgentmaticSaver) => checkpointer.deleteForRuns(["1"])],
  ])(
    "in a subgraph beyond the first page of namespaces is listed, and kept when the thread is %s",
    async (_, cleanUp) => {
      const checkpointer = new AgentmaticSaver(new MemorySaver());
      const Count = Annotation.Root({ count: Annotation<number>() });
      const Notes = Annotation.Root({ log: () => new DeltaChannel<string[], string[]>(append) });
      const notes = new StateGraph(Notes)
        .addNode("note", () => ({ log: ["note"] }))
        .addEdge(START, "note")
        .compile({ checkpointer: true });
      const graph = new StateGraph(Count)
        .addNode("notes", async (_state, config) => ({ count: (await notes.invoke({}, config)).log.length }))
        .addEdge(START, "notes")
        .compile({ checkpointer });
      const note = async (id: string) => (await graph.invoke({}, { ...thread, metadata: { run_id: id } })).count;
      for (const id of ["1", "2"]) await note(id);
      // Simulates subgraph calls, which each leave one namespace.
      for (let call = 0; call < checkpointQueryMax; call++) {
        const configurable = { thread_id: "t", checkpoint_ns: `agent:${call}` };
        await checkpointer.put({ configurable }, emptyCheckpoint(), { source: "loop", step: 0, parents: {} }, {});
      }
      expect(await note("3")).toBe(3);
      const listed = new Set<string>();
      for await (const { config } of checkpointer.list(thread)) listed.add(config.configurable?.checkpoint_ns);
      await cleanUp(checkpointer);
      expect([await note("4"), listed.size]).toEqual([4, checkpointQueryMax + 2]);
    },
  );
});

describe("a prune", () => {
  it("retries a limited number of times after concurrent invocations", async () => {
    const store = new MemorySaver();
    const writer = new AgentmaticSaver(store);
    const graph = chainGraph(writer);
    await sendInput(graph, "first");
    await writer.release();
    const pruneWithConflicts = (times: number) => {
      let remaining = times;
      const prune = async (request: PruneRequest) => {
        if (remaining-- > 0) await sendInput(graph, "between");
        await writer.release();
        return await store.prune(request);
      };
      return new AgentmaticSaver(overrideMethods<Saver>(store, { prune })).prune(["t"]);
    };
    await expect(pruneWithConflicts(Number.POSITIVE_INFINITY)).rejects.toMatchObject({ code: "ThreadBusy" });
    await pruneWithConflicts(2);
    expect(await statesOf(graph)).toHaveLength(1);
  });

  it("fails if the saver keeps returning the same page of namespaces", async () => {
    const page = Array.from({ length: checkpointQueryMax }, (_, call) => `agent:/=${call}`);
    let pages = 0;
    const namespaces = async () => (++pages > 10 ? Promise.reject(new Error("Pagination does not terminate")) : page);
    const checkpointer = new AgentmaticSaver(overrideMethods<Saver>(new MemorySaver(), { namespaces }));
    await expect(checkpointer.prune(["t"])).rejects.toMatchObject({ code: "FailedPrecondition" });
  });
});

describe("a thread in a zone", () => {
  const regional = () => {
    const zone = (name: string) => new MemorySaver({ store: new MemoryStore(), zone: name });
    return new RegionalSaver({ eu: zone("eu"), us: zone("us") });
  };

  it("cannot be copied to another zone", async () => {
    const store = regional();
    const checkpointer = new AgentmaticSaver(store);
    await chainGraph(checkpointer).invoke({ log: [] }, { configurable: { thread_id: "eu::t" } });
    await expect(checkpointer.copyThread("eu::t", "us::t")).rejects.toMatchObject({ code: "ResidencyViolation" });
    await expect(copyThread(store, "eu::lg/t", { threadId: "us::lg/t" })).rejects.toMatchObject({
      code: "ResidencyViolation",
    });
    await checkpointer.copyThread("eu::t", "eu::copy");
    expect(await store.threads({ limit: 10 })).toEqual(["eu::lg/copy", "eu::lg/t"]);
  });

  it("supports deleteForRuns", async () => {
    const store = regional();
    const checkpointer = new AgentmaticSaver(store);
    for (const zone of ["eu", "us"]) {
      for (const runId of ["one", "two"]) {
        const config = { configurable: { thread_id: `${zone}::t` }, metadata: { run_id: runId } };
        await chainGraph(checkpointer, runId).invoke({ log: [] }, config);
      }
    }
    await checkpointer.deleteForRuns(["one"]);
    const remaining = await store.listRuns({ limit: 10 });
    expect(remaining.map(({ spec }) => spec.runId.split("/").slice(0, 2).join("/"))).toEqual([
      "eu::lg/two",
      "us::lg/two",
    ]);
  });
});

describe("a claim", () => {
  /** Simulates a dead or paused process, whose timers never fire. */
  const frozenTimers: Ports = { ...systemPorts, timers: { after: () => () => undefined } };
  const portsAheadBy = (ms: number): Ports => {
    const { clock } = systemPorts;
    return { ...systemPorts, clock: { wallMs: () => clock.wallMs() + ms, monotonicMs: () => clock.monotonicMs() } };
  };

  it("of a dead process blocks pruning, deletion and expiry only until it expires", async () => {
    const store = new MemorySaver();
    await sendInput(chainGraph(new AgentmaticSaver(store, { ports: frozenTimers })), "1");
    const soon = new AgentmaticSaver(store, { ports: portsAheadBy(9_000) });
    await expect(soon.prune(["t"])).rejects.toMatchObject({ code: "ThreadBusy" });
    await expect(soon.deleteForRuns(["1"])).rejects.toMatchObject({ code: "ThreadBusy" });
    await new AgentmaticSaver(store, { ports: portsAheadBy(11_000) }).prune(["t"]);
    expect(await statesOf(chainGraph(new AgentmaticSaver(store)))).toHaveLength(1);

    await sendInput(chainGraph(new AgentmaticSaver(store, { ports: frozenTimers })), "2");
    expect(await new ThreadExpiry(store, { ttlMs: 1_000, ports: portsAheadBy(9_000) }).sweep()).toBe(0);
    expect(await new ThreadExpiry(store, { ttlMs: 60_000, ports: portsAheadBy(11_000) }).sweep()).toBe(0);
    expect(await new ThreadExpiry(store, { ttlMs: 1_000, ports: portsAheadBy(11_000) }).sweep()).toBe(1);
  });

  it("does not expire right after writing many interrupts", async () => {
    const store = new MemorySaver();
    let skippedMs = 0;
    const clock = { ...systemPorts.clock, wallMs: () => systemPorts.clock.wallMs() + skippedMs };
    const graph = new StateGraph(State)
      .addNode("slow", () => {
        skippedMs = 11_000;
        return {};
      })
      .addNode("ask", () => interrupt("what?") as never)
      .addEdge(START, "slow")
      .addConditionalEdges("slow", () => Array.from({ length: 20 }, () => new Send("ask", {})), ["ask"])
      .compile({ checkpointer: new AgentmaticSaver(store, { ports: { ...frozenTimers, clock } }) });
    await graph.invoke({}, { ...thread, durability: "sync" });
    const pruning = new AgentmaticSaver(store, { ports: portsAheadBy(12_000) }).prune(["t"]);
    await expect(pruning).rejects.toMatchObject({ code: "ThreadBusy" });
  });

  it("is acquired again by a slow invocation after it expired", async () => {
    const store = new MemorySaver();
    const gate = new Gate();
    const graph = chainGraph(new AgentmaticSaver(store, { ports: frozenTimers }), "", gate);
    const running = graph.invoke({ log: ["in"] }, { ...thread, durability: "sync" });
    await gate.reached;
    await new AgentmaticSaver(store, { ports: portsAheadBy(11_000) }).prune(["t"]);
    gate.open();
    expect((await running).log).toEqual(["in", "a", "b", "c"]);
  });
});
