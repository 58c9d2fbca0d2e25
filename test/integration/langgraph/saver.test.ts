// On every store, AgentmaticSaver must behave like LangGraph.js's own MemorySaver.
import { Annotation, Command, DeltaChannel, interrupt, MemorySaver, START, StateGraph } from "@langchain/langgraph";
import { afterEach, describe, expect, it } from "vitest";
import { AgentmaticSaver, fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { MemorySaver as Store } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import type { HarnessContext } from "../conformance/harness.ts";
import { chainGraph, featureGraph, type Graph, twoInterruptsGraph } from "./sample-graphs.ts";
import { harnesses } from "./store-harnesses.ts";

const contexts: HarnessContext[] = [];

afterEach(async () => {
  for (const context of contexts.splice(0)) await context.dispose();
});

/** Returns a thread's history without IDs and timestamps. */
async function readHistory(graph: Graph, threadId: string): Promise<unknown[]> {
  const all = [];
  for await (const { values, next, tasks, metadata } of graph.getStateHistory({
    configurable: { thread_id: threadId },
  })) {
    const { source, step } = metadata ?? {};
    all.push({
      values,
      next,
      source,
      step,
      tasks: tasks.map(({ name, interrupts, error }) => ({ name, interrupts, error })),
    });
  }
  return all;
}

/** Interrupt IDs derive from time-based checkpoint IDs, so they differ between runs. */
function withoutIds(results: unknown): unknown {
  return JSON.parse(JSON.stringify(results, (key, value) => (key === "id" ? undefined : value)));
}

async function runConversation(graph: Graph): Promise<unknown[]> {
  const config = { configurable: { thread_id: "talk" } };
  const results: unknown[] = [await graph.invoke({ log: ["in"] }, config)];
  const waiting = await graph.getState(config, { subgraphs: true });
  results.push((waiting.tasks[0]?.state as { values?: unknown } | undefined)?.values);
  results.push(await graph.invoke(new Command({ resume: "yes" }), config));
  await graph.updateState(config, { log: ["edited"] }, "part");
  results.push((await graph.getState(config)).values);
  results.push(await graph.invoke(null, config));
  const states = [];
  for await (const state of graph.getStateHistory(config)) states.push(state);
  // Forks from before the Send tasks. The thread then continues on that branch.
  results.push(await graph.invoke(null, states.at(-3)!.config));
  await graph.updateState(states[2]!.config, null, "__copy__");
  results.push((await graph.getState(config)).values);
  for (const durability of ["sync", "exit"] as const) {
    results.push(await graph.invoke({ log: [durability] }, { ...config, durability }));
  }
  return [...results, await readHistory(graph, "talk")];
}

describe.each(harnesses.map((harness) => [harness.name, harness] as const))(
  "LangGraph.js over %s",
  (_name, harness) => {
    async function saver(): Promise<AgentmaticSaver> {
      const context = await harness.create();
      contexts.push(context);
      return new AgentmaticSaver(await context.open());
    }

    it("matches MemorySaver for interrupts, resumes, updates, forks and copies", async () => {
      const ours = await runConversation(featureGraph(await saver()));
      const theirs = await runConversation(featureGraph(new MemorySaver()));
      expect(withoutIds(ours)).toEqual(withoutIds(theirs));
    });

    it("stores the same task results for a hosted graph that pauses and resumes", async () => {
      const context = await harness.create();
      contexts.push(context);
      const readTasks = async (graph: Pick<Graph, "invoke" | "getStateHistory">) => {
        const config = { configurable: { thread_id: "talk" } };
        await graph.invoke({ log: ["in"] }, config);
        await graph.invoke(new Command({ resume: "yes" }), config);
        const history = [];
        for await (const { values, tasks } of graph.getStateHistory(config))
          history.push([values, tasks.map(({ name, result }) => [name, result])]);
        return history;
      };
      const hosted = fromLangGraph(featureGraph(new MemorySaver()), { checkpointer: await context.open() });
      expect(await readTasks(hosted as never)).toEqual(await readTasks(featureGraph(new MemorySaver())));
    });

    it("lists and deletes threads independently", async () => {
      const checkpointer = await saver();
      const graph = chainGraph(checkpointer);
      await graph.invoke({ log: [] }, { configurable: { thread_id: "one" } });
      await graph.invoke({ log: [] }, { configurable: { thread_id: "two" } });
      const found = new Set<unknown>();
      for await (const { config } of checkpointer.list({})) found.add(config.configurable?.thread_id);
      expect([...found].sort()).toEqual(["one", "two"]);
      await checkpointer.deleteThread("one");
      expect((await graph.getState({ configurable: { thread_id: "one" } })).values).toEqual({});
      expect((await graph.getState({ configurable: { thread_id: "two" } })).values.log).toEqual(["a", "b", "c"]);
    });

    it("copies, prunes and deletes threads after an invocation", async () => {
      const checkpointer = await saver();
      const graph = chainGraph(checkpointer);
      const one = { configurable: { thread_id: "one" } };
      await graph.invoke({ log: ["1"] }, { ...one, metadata: { run_id: "run-1" } });
      await graph.invoke({ log: ["2"] }, { ...one, metadata: { run_id: "run-2" } });
      await checkpointer.copyThread("one", "two");
      expect(await readHistory(graph, "two")).toEqual(await readHistory(graph, "one"));
      await checkpointer.deleteForRuns(["run-1"]);
      const remaining = (await readHistory(graph, "one")) as { values: { log: string[] } }[];
      expect(remaining).not.toEqual([]);
      expect(remaining.every(({ values }) => values.log.includes("2") || values.log.length === 3 + 1)).toBe(true);
      await checkpointer.prune(["one"]);
      expect(await readHistory(graph, "one")).toEqual((await readHistory(graph, "two")).slice(0, 1));
      expect((await graph.invoke({ log: ["3"] }, one)).log).toEqual("1abc2abc3abc".split(""));
      await checkpointer.prune(["one"], { strategy: "delete" });
      expect(await readHistory(graph, "one")).toEqual([]);
    });

    it("prunes finished subgraphs but keeps an interrupted one", async () => {
      const checkpointer = await saver();
      const graph = featureGraph(checkpointer);
      for (let round = 0; round < 3; round++) {
        await graph.invoke({ log: [`${round}`] }, { configurable: { thread_id: "t" } });
        if (round < 2) await graph.invoke(new Command({ resume: "on" }), { configurable: { thread_id: "t" } });
      }
      await checkpointer.prune(["t"]);
      const countsByNamespace = new Map<string, number>();
      for await (const { config } of checkpointer.list({ configurable: { thread_id: "t" } })) {
        const ns: string = config.configurable?.checkpoint_ns;
        countsByNamespace.set(ns, (countsByNamespace.get(ns) ?? 0) + 1);
      }
      // The root and the interrupted subgraph each keep one checkpoint.
      expect([...countsByNamespace.values()]).toEqual([1, 1]);
      const { log } = await graph.invoke(new Command({ resume: "at last" }), { configurable: { thread_id: "t" } });
      expect((log as string[]).slice(-2)).toEqual(["first", "resumed at last"]);
    });
  },
);

const thread = { configurable: { thread_id: "t" } };

it("the copy of a thread's first checkpoint has its values", async () => {
  const graph = chainGraph(new AgentmaticSaver(new Store()));
  const values = await graph.invoke({ log: ["in"] }, { ...thread, durability: "exit" });
  await graph.updateState(thread, null, "__copy__");
  expect((await graph.getState(thread)).values).toEqual(values);
});

it("resuming a fork leaves the original branch's DeltaChannel unchanged", async () => {
  const log = () => new DeltaChannel<string[], string[]>((all, more) => [...(all ?? []), ...more.flat()]);
  const graph = new StateGraph(Annotation.Root({ log }))
    .addNode("ask", () => ({ log: [interrupt("what?") as string] }))
    .addEdge(START, "ask")
    .compile({ checkpointer: new AgentmaticSaver(new Store()) });
  const answer = (by: string) => new Command({ resume: "yes", update: { log: [by] } }) as never;
  await graph.invoke({ log: ["in"] }, thread);
  const asked = await graph.getState(thread);
  await graph.invoke(answer("Ann"), thread);
  const first = await graph.getState(thread);
  expect((await graph.invoke(answer("Bob"), asked.config)).log).toEqual(["in", "Bob", "yes"]);
  expect((await graph.getState(first.config)).values.log).toEqual(["in", "Ann", "yes"]);
});

it.each(["get", "list"] as const)(
  "does not return a partial DeltaChannel if the thread is deleted before the second %s",
  async (call) => {
    const store = new Store();
    const log = () => new DeltaChannel<string[], string[]>((all, more) => [...(all ?? []), ...more.flat()]);
    const builder = new StateGraph(Annotation.Root({ log }))
      .addNode("add", () => ({ log: ["a"] }))
      .addEdge(START, "add");
    const writer = new AgentmaticSaver(store);
    for (let turn = 0; turn < 25; turn++) await builder.compile({ checkpointer: writer }).invoke({ log: [] }, thread);
    const { config } = (await writer.getTuple(thread))!;
    let calls = 0;
    const deleteOnSecondCall = async (...args: unknown[]) => {
      if (++calls === 2) await writer.deleteThread(thread.configurable.thread_id);
      return Reflect.apply(store[call], store, args);
    };
    const checkpointer = new AgentmaticSaver(overrideMethods<Saver>(store, { [call]: deleteOnSecondCall }));
    await expect(builder.compile({ checkpointer }).getState(thread)).rejects.toMatchObject({ code: "Conflict" });
    // One reader sees the deletion while another still holds the checkpoint and has yet to read its history.
    expect(await checkpointer.getTuple(config)).toBeUndefined();
    const asked = { config, channels: ["log"] };
    await expect(checkpointer.getDeltaChannelHistory(asked)).rejects.toMatchObject({ code: "Conflict" });
    expect(await new AgentmaticSaver(store).getDeltaChannelHistory(asked)).toEqual({ log: { writes: [] } });
    expect((await builder.compile({ checkpointer }).getState(config)).values).toEqual({});
    expect(await builder.compile({ checkpointer }).invoke({ log: [] }, config)).toEqual({ log: ["a"] });
  },
);

it("a second resume of one node does not wait for the previous claim", async () => {
  // The frozen clock makes any such wait hang the test.
  const ports = { ...systemPorts, clock: { ...systemPorts.clock, monotonicMs: () => 0 } };
  await using checkpointer = new AgentmaticSaver(new Store(), { ports, releaseAfterMs: 600_000 });
  const graph = twoInterruptsGraph(checkpointer, "node");
  await graph.invoke({}, thread);
  await graph.invoke(new Command({ resume: "yes" }), thread);
  expect((await graph.invoke(new Command({ resume: "no" }), thread)).log).toEqual(["pay yes", "mail no"]);
});

it.each([
  ["AgentmaticSaver stores the last update", () => new AgentmaticSaver(new Store()), "Bob"],
  ["MemorySaver stores the first update", () => new MemorySaver(), "Ann"],
])("after two resumes with updates at one checkpoint, %s", async (_, checkpointer, stored) => {
  const graph = new StateGraph(Annotation.Root({ by: Annotation<string> }))
    .addNode("ask", () => ({ by: ["one", "two", "three"].map((question) => interrupt(question)).join() }))
    .addEdge(START, "ask")
    .compile({ checkpointer: checkpointer() });
  const answer = (by: string) => graph.invoke(new Command({ resume: "yes", update: { by } }), thread);
  await graph.invoke({}, thread);
  await answer("Ann");
  expect((await answer("Bob")).by).toBe("Bob");
  expect((await graph.getState(thread)).values.by).toBe(stored);
});
