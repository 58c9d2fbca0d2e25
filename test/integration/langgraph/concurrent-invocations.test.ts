// P24: if two invocations write to one thread, one continues and the other fails with FencedOut.
import { type BaseCheckpointSaver, Command, START, StateGraph } from "@langchain/langgraph";
import { afterEach, describe, expect, it } from "vitest";
import { AgentmaticSaver } from "../../../adapters/langgraph/mod.ts";
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { isLong } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import type { HarnessContext } from "../conformance/harness.ts";
import {
  chainGraph,
  featureGraph,
  Gate,
  type Graph,
  State,
  twoInterruptsGraph,
  withDelayedClaim,
} from "./sample-graphs.ts";
import { harnesses } from "./store-harnesses.ts";

const contexts: HarnessContext[] = [];
/** These tests have no workers. */
const dialer = { dial: () => Promise.reject(new Error("No worker is running")) } as never;
const releaseAfterMs = 60_000;

afterEach(async () => {
  for (const context of contexts.splice(0)) await context.dispose();
});

const config = { configurable: { thread_id: "t" } };
/** With sync durability, all earlier steps are stored before a node starts. */
const sync = { ...config, durability: "sync" } as const;

async function logOf(graph: Graph): Promise<string[]> {
  return (await graph.getState(config)).values.log;
}

/** Returns the log of the current checkpoint and each of its ancestors, newest first. */
async function historyLogs(checkpointer: BaseCheckpointSaver): Promise<string[][]> {
  const logs: string[][] = [];
  for (let tuple = await checkpointer.getTuple(config); tuple; ) {
    logs.push((tuple.checkpoint.channel_values.log as string[] | undefined) ?? []);
    tuple = tuple.parentConfig && (await checkpointer.getTuple(tuple.parentConfig));
  }
  return logs;
}

function errorCodes(results: readonly PromiseSettledResult<unknown>[]): unknown[] {
  return results.map((result) => (result.status === "fulfilled" ? "ok" : result.reason.code)).sort();
}

describe.each(harnesses.map((harness) => [harness.name, harness] as const))("fencing on %s", (_name, harness) => {
  /** Replicas of one application: each has its own client of the same store. */
  async function replicas(count: number): Promise<{ saver: AgentmaticSaver; store: Saver }[]> {
    const context = await harness.create();
    contexts.push(context);
    const all = [];
    for (let index = 0; index < count; index++) {
      const store = await context.open();
      all.push({ store, saver: new AgentmaticSaver(store, { releaseAfterMs }) });
    }
    return all;
  }

  it.each([
    ["one process", true],
    ["two replicas", false],
  ])("P24 keeps only the winner's writes of two concurrent invocations in %s", async (_where, same) => {
    const [replicaA, replicaB] = await replicas(2);
    const first = chainGraph(replicaA!.saver, "x");
    const second = chainGraph(same ? replicaA!.saver : replicaB!.saver, "y");
    for (let round = 0; round < (isLong ? 8 : 3); round++) {
      const before = round === 0 ? [] : await logOf(first);
      const results = await Promise.allSettled([
        first.invoke({ log: ["x"] }, config),
        second.invoke({ log: ["y"] }, config),
      ]);
      expect(errorCodes(results)).toEqual(["FencedOut", "ok"]);
      const winner = results[0]!.status === "fulfilled" ? "x" : "y";
      expect(await logOf(second)).toEqual([...before, winner, `${winner}a`, `${winner}b`, `${winner}c`]);
    }
  });

  it("P24 fences out a stalled invocation and keeps the newer one's state", async () => {
    const [replicaA, replicaB] = await replicas(2);
    const gate = new Gate();
    const stalled = chainGraph(replicaA!.saver, "old", gate).invoke({ log: ["old"] }, sync);
    await gate.reached;
    const newer = chainGraph(replicaB!.saver, "new");
    expect((await newer.invoke({ log: ["new"] }, config)).log).toEqual(["old", "olda", "new", "newa", "newb", "newc"]);
    gate.open();
    await expect(stalled).rejects.toMatchObject({ name: "AgentmaticError", code: "FencedOut" });
    expect(await logOf(newer)).toEqual(["old", "olda", "new", "newa", "newb", "newc"]);
    expect((await historyLogs(replicaB!.saver)).flat()).not.toContain("oldb");
  });

  it("P24 lets replicas take turns without waiting for a claim to expire", async () => {
    const all = await replicas(3);
    for (let turn = 0; turn < 6; turn++) await chainGraph(all[turn % 3]!.saver, `${turn}`).invoke({ log: [] }, config);
    expect(await logOf(chainGraph(all[0]!.saver))).toEqual(
      [0, 1, 2, 3, 4, 5].flatMap((n) => [`${n}a`, `${n}b`, `${n}c`]),
    );
  });

  it("P24 reads do not claim the thread or disturb a running invocation", async () => {
    const [replicaA, replicaB] = await replicas(2);
    const gate = new Gate();
    const graph = chainGraph(replicaA!.saver, "", gate);
    const running = graph.invoke({ log: ["in"] }, sync);
    await gate.reached;
    const watcher = chainGraph(replicaB!.saver);
    for (let read = 0; read < (isLong ? 20 : 3); read++) {
      expect((await watcher.getState(config)).next).toEqual(["b"]);
      expect((await graph.getState(config)).next).toEqual(["b"]);
      for await (const _state of watcher.getStateHistory(config)) break;
    }
    gate.open();
    expect((await running).log).toEqual(["in", "a", "b", "c"]);
    expect(await replicaB!.store.listRuns({ threadId: "lg/t", limit: 10 })).toHaveLength(1);
  });

  it("P24 allows any replica to fork from an old checkpoint", async () => {
    const [replicaA, replicaB] = await replicas(2);
    await chainGraph(replicaA!.saver, "1").invoke({ log: ["in"] }, config);
    await chainGraph(replicaA!.saver, "2").invoke({ log: ["more"] }, config);
    const states = [];
    for await (const state of chainGraph(replicaB!.saver).getStateHistory(config)) states.push(state);
    const base = states.find(({ values, next }) => values.log.length === 2 && next[0] === "b")!;
    const forked = await chainGraph(replicaB!.saver, "f").invoke(null, base.config);
    expect(forked.log).toEqual(["in", "1a", "fb", "fc"]);
    expect(await logOf(chainGraph(replicaA!.saver))).toEqual(["in", "1a", "fb", "fc"]);
    // Updating a checkpoint of the other branch also forks.
    await chainGraph(replicaA!.saver).updateState(states[0]!.config, { log: ["edit"] }, "c");
    expect(await logOf(chainGraph(replicaB!.saver))).toEqual([
      "in",
      "1a",
      "1b",
      "1c",
      "more",
      "2a",
      "2b",
      "2c",
      "edit",
    ]);
  });

  it("P24 rejects one of two concurrent state updates", async () => {
    const [replicaA, replicaB] = await replicas(2);
    await chainGraph(replicaA!.saver).invoke({ log: ["in"] }, config);
    const edits = await Promise.allSettled([
      chainGraph(replicaA!.saver).updateState(config, { log: ["one"] }, "c"),
      chainGraph(replicaB!.saver).updateState(config, { log: ["two"] }, "c"),
    ]);
    expect(errorCodes(edits)).toEqual(["FencedOut", "ok"]);
    expect(await logOf(chainGraph(replicaB!.saver))).toHaveLength(5);
  });

  it.each([
    ["node", "sync"],
    ["node", "exit"],
    ["subgraph", "async"],
    ["subgraph", "exit"],
  ] as const)("P24 rejects the later of two resumes of one %s interrupt: %s", async (where, durability) => {
    const [replicaA, replicaB] = await replicas(2);
    const gate = new Gate();
    const graph = twoInterruptsGraph(replicaA!.saver, where);
    const answer = (to: Graph, resume: string) => to.invoke(new Command({ resume }), { ...config, durability });
    await graph.invoke({}, config);
    const late = answer(twoInterruptsGraph(new AgentmaticSaver(withDelayedClaim(replicaB!.store, gate)), where), "no");
    await gate.reached;
    await answer(graph, "yes");
    gate.open();
    await expect(late).rejects.toMatchObject({ code: "FencedOut" });
    expect((await answer(graph, "later")).log).toEqual(["pay yes", "mail later"]);
  });

  it("P24 does not treat releasing a claim as a conflicting write", async () => {
    const [replicaA, replicaB] = await replicas(2);
    const gate = new Gate();
    await chainGraph(replicaA!.saver).invoke({ log: [] }, config);
    const next = chainGraph(new AgentmaticSaver(withDelayedClaim(replicaB!.store, gate))).invoke({ log: [] }, config);
    await gate.reached;
    await replicaA!.saver.release();
    gate.open();
    expect((await next).log).toHaveLength(6);
  });

  it("P24 does not treat a stale update as a fork after its checkpoint was read by ID", async () => {
    const [replicaA, replicaB] = await replicas(2);
    const gate = new Gate();
    const editor = chainGraph(new AgentmaticSaver(withDelayedClaim(replicaB!.store, gate)));
    await chainGraph(replicaA!.saver).invoke({ log: [] }, config);
    await editor.getState((await editor.getState(config)).config);
    const edit = editor.updateState(config, { log: ["edit"] }, "c");
    await gate.reached;
    await chainGraph(replicaA!.saver).invoke({ log: [] }, config);
    gate.open();
    await expect(edit).rejects.toMatchObject({ code: "FencedOut" });
  });

  it("P24 rejects a subgraph update only if the subgraph advanced in the meantime", async () => {
    const [replicaA, replicaB] = await replicas(2);
    const gate = new Gate();
    const graph = twoInterruptsGraph(replicaA!.saver, "subgraph");
    const editor = twoInterruptsGraph(new AgentmaticSaver(withDelayedClaim(replicaB!.store, gate)), "subgraph");
    await graph.invoke({}, config);
    const inner = (await graph.getState(config)).tasks[0]!.state as typeof config;
    const edit = editor.updateState(inner, { log: ["stale"] });
    await gate.reached;
    await graph.invoke(new Command({ resume: "yes" }), config);
    gate.open();
    await expect(edit).rejects.toMatchObject({ code: "FencedOut" });
    await editor.updateState(inner, { log: ["fresh"] });
    expect((await graph.getState(inner)).values.log).toEqual(["pay yes", "fresh"]);
  });

  it("applies updates before and after an invocation to the latest checkpoint", async () => {
    const [replicaA] = await replicas(1);
    const graph = chainGraph(replicaA!.saver);
    await graph.updateState(config, { log: ["seed"] }, "a");
    await graph.invoke(null, config);
    for (const edit of ["x", "y"]) await graph.updateState(config, { log: [edit] }, "c");
    expect(await logOf(graph)).toEqual(["seed", "b", "c", "x", "y"]);
  });

  it("uses one claim for a graph that a node invokes on another thread", async () => {
    const [replicaA] = await replicas(1);
    const called = chainGraph(replicaA!.saver);
    const graph = new StateGraph(State)
      .addNode("call", async () => ({ log: (await called.invoke({}, { configurable: { thread_id: "other" } })).log }))
      .addEdge(START, "call")
      .compile({ checkpointer: replicaA!.saver });
    expect((await graph.invoke({}, config)).log).toEqual(["a", "b", "c"]);
    expect(await replicaA!.store.listRuns({ threadId: "lg/other", limit: 10 })).toHaveLength(1);
  });

  it("does not treat an aborted invocation's in-flight commit as a conflict", async () => {
    const [replicaA] = await replicas(1);
    const [commit, node] = [new Gate(), new Gate()];
    const { store } = replicaA!;
    let isSlow = false;
    const slow = new Proxy(store, {
      get(target, name) {
        const value: unknown = Reflect.get(target, name, target);
        if (typeof value !== "function") return value;
        return async (...args: unknown[]) => {
          if (name === "commit" && isSlow) await commit.pass();
          return value.apply(target, args);
        };
      },
    });
    const saver = new AgentmaticSaver(slow, { releaseAfterMs });
    const stop = new AbortController();
    await chainGraph(saver).invoke({ log: ["in"] }, config);
    isSlow = true;
    const aborted = chainGraph(saver, "", node).invoke({ log: ["more"] }, { ...config, signal: stop.signal });
    await Promise.all([node.reached, commit.reached]);
    stop.abort();
    await expect(aborted).rejects.toThrow(expect.objectContaining({ name: "AbortError" }));
    const next = chainGraph(saver).invoke({ log: ["next"] }, config);
    commit.open();
    await next;
    expect((await logOf(chainGraph(saver))).slice(-4)).toEqual(["next", "a", "b", "c"]);
    node.open();
  });

  it("reclaims after an idle release, unless another invocation has written", async () => {
    const [replicaA, replicaB] = await replicas(2);
    const earlyReleasing = new AgentmaticSaver(replicaA!.store, { releaseAfterMs: 1 });
    const gate = new Gate();
    const running = chainGraph(earlyReleasing, "", gate).invoke({ log: ["in"] }, sync);
    await gate.reached;
    const free = async () =>
      (await replicaB!.store.listRuns({ threadId: "lg/t", statuses: ["running"], limit: 1 })).length === 0;
    await until(free, { what: "the claim to be released" });
    expect(await replicaB!.store.prune({ threadId: "lg/t", keepLast: 1 })).toBeGreaterThan(0);
    gate.open();
    expect((await running).log).toEqual(["in", "a", "b", "c"]);
    const late = new Gate();
    const overtaken = chainGraph(earlyReleasing, "late", late).invoke({ log: [] }, sync);
    await late.reached;
    await chainGraph(replicaB!.saver, "quick").invoke({ log: [] }, config);
    late.open();
    await expect(overtaken).rejects.toMatchObject({ code: "FencedOut" });
    expect((await logOf(chainGraph(replicaB!.saver))).at(-1)).toBe("quickc");
  });

  it("a coordinator releases an abandoned claim, and a slow invocation claims again", async () => {
    const [replicaA, replicaB] = await replicas(2);
    const gate = new Gate();
    const running = chainGraph(replicaA!.saver, "", gate).invoke({ log: ["in"] }, sync);
    await gate.reached;
    const coordinator = new CoordinatorCore({
      saver: replicaB!.store,
      dialer,
      workers: [],
      ports: systemPorts,
      takeoverMs: 1_500,
    });
    try {
      await coordinator.connect();
      await until(
        async () =>
          (await replicaB!.store.listRuns({ threadId: "lg/t", statuses: ["running"], limit: 1 })).length === 0,
        {
          what: "the claim to be released",
        },
      );
    } finally {
      await coordinator.close();
    }
    expect(await replicaB!.store.listRuns({ threadId: "lg/t", statuses: ["queued"], limit: 1 })).toEqual([]);
    gate.open();
    expect((await running).log).toEqual(["in", "a", "b", "c"]);
  });

  it("a thread deleted during an invocation stays deleted", async () => {
    const [replicaA, replicaB] = await replicas(2);
    const gate = new Gate();
    const running = chainGraph(replicaA!.saver, "", gate).invoke({ log: ["in"] }, sync);
    await gate.reached;
    await replicaB!.saver.deleteThread("t");
    gate.open();
    await expect(running).rejects.toMatchObject({ code: "FencedOut" });
    expect(await replicaB!.saver.getTuple(config)).toBeUndefined();
  });

  it("fences subgraph writes with the parent invocation's claim", async () => {
    const [replicaA, replicaB] = await replicas(2);
    await featureGraph(replicaA!.saver).invoke({ log: ["in"] }, config);
    const answers = await Promise.allSettled([
      featureGraph(replicaA!.saver).invoke(new Command({ resume: "one" }), config),
      featureGraph(replicaB!.saver).invoke(new Command({ resume: "two" }), config),
    ]);
    expect(errorCodes(answers)).toEqual(["FencedOut", "ok"]);
    const resumed = (await logOf(featureGraph(replicaB!.saver))).filter((text) => text.startsWith("resumed"));
    expect(resumed).toHaveLength(1);
  });
});
