import { describe, expect, test } from "vitest";
import { AgentmaticError } from "../../../../../src/errors.ts";
import { Annotation, END, MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { ThreadRuleStore } from "../../../../../src/run/residency/thread-rule-store.ts";
import { langgraphFeed, toCompanionId } from "../../../../../src/run/store/langgraph-thread-ids.ts";
import { MemoryStore } from "../../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../../../src/storage/checkpoint/saver.ts";
import { encrypted, KeyRing } from "../../../../../src/storage/savers.ts";
import { copyThread, exportThread, importThread } from "../../../../../src/storage/transfer/mod.ts";
import { admitRun } from "../../../../../src/testing/conformance/fixtures.ts";
import { overrideMethods } from "../../../../../src/util/override-methods.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { queueManyRuns } from "../../../../support/runs/queue-many-runs.ts";
import { until } from "../../../../support/wait.ts";

const [eu, us] = ["eu-west-1", "us-east-1"];

function counter(checkpointer: Saver, region = "") {
  return new StateGraph({ n: Annotation<number>() })
    .addNode("add", ({ n }) => ({ n: n + 1 }))
    .addEdge(START, "add")
    .addConditionalEdges("add", ({ n }) => (n % 120 === 0 ? END : "add"), ["add", END])
    .compile({ name: "counter", checkpointer, maxSteps: 200, ...(region === "" ? {} : { region }) });
}

async function linesOf(saver: Saver, threadId: string): Promise<string[]> {
  const lines: string[] = [];
  for await (const line of exportThread(saver, threadId)) lines.push(line);
  return lines;
}

/** Wraps a saver so that its commit call number `at` is replaced by `instead`. */
function failCommit(saver: MemorySaver, at: number, instead: () => Promise<never>): MemorySaver {
  let batches = 0;
  return new Proxy(saver, {
    get: (target, name) => {
      if (name === "commit" && ++batches === at) return instead;
      const value: unknown = Reflect.get(target, name, target);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}

const tooBig = () => Promise.reject(new AgentmaticError("StateNotSerializable", "log: too large"));

describe("the residency rule of a copy's destination", () => {
  async function setUp() {
    const store = new MemoryStore();
    const saver = new MemorySaver({ store, region: eu });
    const here = counter(saver, eu);
    await here.invoke({ n: 0 }, { threadId: "strict", residency: { regions: [eu] } });
    const rules = new ThreadRuleStore(saver, systemPorts.ids);
    // `there` accesses the same store from another region.
    return { saver, here, there: counter(saver, us), rules };
  }

  test("is unchanged when the copy is rejected", async () => {
    const { saver, there } = await setUp();
    await there.invoke({ n: 0 }, { threadId: "free" });
    await expect(copyThread(saver, "strict", { threadId: "free" })).rejects.toMatchObject({ code: "AlreadyExists" });
    expect((await there.invoke({ n: 120 }, { threadId: "free" })).n).toBe(240);
  });

  test("is rolled back after a truncated import or a store failure", async () => {
    const { saver, there, rules } = await setUp();
    const lines = await linesOf(saver, "strict");
    await expect(importThread(saver, lines.slice(0, -1), { threadId: "free" })).rejects.toThrow(
      errorWith("InvalidArgument", { reason: "truncated" }),
    );
    const broken = failCommit(saver, 2, async () => {
      expect(await rules.get("free")).toEqual({ regions: [eu] });
      return await tooBig();
    });
    await expect(copyThread(saver, "strict", { threadId: "free", to: broken })).rejects.toThrow(
      errorWith("StateNotSerializable"),
    );
    expect(await rules.get("free")).toBeUndefined();
    expect((await there.invoke({ n: 0 }, { threadId: "free" })).n).toBe(120);
  });

  test("returns to its previous value, unless another writer has relied on it meanwhile", async () => {
    const { saver, rules } = await setUp();
    await rules.narrow("a", { regions: [eu, us] });
    await expect(copyThread(saver, "strict", { threadId: "a", to: failCommit(saver, 2, tooBig) })).rejects.toThrow(
      errorWith("StateNotSerializable"),
    );
    expect(await rules.get("a")).toEqual({ regions: [eu, us] });
    const relied = failCommit(saver, 2, async () => {
      await rules.narrow("b", { regions: [eu] });
      return await tooBig();
    });
    await expect(copyThread(saver, "strict", { threadId: "b", to: relied })).rejects.toThrow(
      errorWith("StateNotSerializable"),
    );
    expect(await rules.get("b")).toEqual({ regions: [eu] });
  });

  test("is inherited from the source when the copy succeeds", async () => {
    const { saver, there } = await setUp();
    await copyThread(saver, "strict", { threadId: "copy" });
    await expect(there.invoke({ n: 0 }, { threadId: "copy" })).rejects.toMatchObject({ code: "ResidencyViolation" });
  });
});

describe("a run on the destination of a failing import", () => {
  test("can use the thread while the import is still being read", async () => {
    const saver = new MemorySaver();
    const graph = counter(saver);
    await graph.invoke({ n: 0 }, { threadId: "a" });
    const lines = await linesOf(saver, "a");
    const truncated = async function* () {
      yield* lines.slice(0, 100);
      expect((await graph.invoke({ n: 0 }, { threadId: "b" })).n).toBe(120);
    };
    await expect(importThread(saver, truncated(), { threadId: "b" })).rejects.toThrow(
      errorWith("InvalidArgument", { reason: "truncated" }),
    );
    const late = async function* () {
      yield* lines;
      await graph.invoke({ n: 0 }, { threadId: "c" });
    };
    await expect(importThread(saver, late(), { threadId: "c" })).rejects.toMatchObject({ code: "AlreadyExists" });
    expect((await linesOf(saver, "c")).length).toBe(lines.length);
    expect((await saver.listRuns({ threadId: "c", limit: 10 })).length).toBe(1);
  });

  test("does not become active if it is admitted just before the rollback deletes the thread", async () => {
    const saver = new MemorySaver();
    await counter(saver).invoke({ n: 0 }, { threadId: "a" });
    let isActive: boolean | undefined;
    const to = overrideMethods<Saver>(failCommit(saver, 2, tooBig), {
      async deleteThread(threadId, withRunId) {
        isActive ??= (await admitRun(saver, { threadId })).active;
        await saver.deleteThread(threadId, withRunId);
      },
    });
    await expect(copyThread(saver, "a", { threadId: "b", to })).rejects.toThrow(errorWith("StateNotSerializable"));
    expect(isActive).toBe(false);
    expect([await saver.head("b"), await saver.listRuns({ threadId: "b", limit: 10 })]).toEqual([undefined, []]);
  });

  test("cannot resume the import under the same ID during the rollback", async () => {
    const saver = new MemorySaver();
    await counter(saver).invoke({ n: 0 }, { threadId: "a" });
    const copy = (to: Saver) => copyThread(saver, "a", { threadId: "b", runId: "copy", to });
    let second: unknown;
    const to = overrideMethods<Saver>(failCommit(saver, 2, tooBig), {
      async deleteThread(threadId, withRunId) {
        if (second) return await saver.deleteThread(threadId, withRunId);
        second = await copy(saver).catch((thrown: unknown) => thrown);
        throw new AgentmaticError("Unavailable", "out of reach");
      },
    });
    await expect(copy(to)).rejects.toThrow(errorWith("StateNotSerializable"));
    expect(second).toMatchObject({ code: "Conflict" });
    expect(await saver.head("b")).toBeUndefined();
    expect(await copy(saver)).toMatchObject({ checkpoints: 121 });
  });

  test("keeps the thread if it completes the import just before the rollback", async () => {
    const saver = new MemorySaver();
    await counter(saver).invoke({ n: 0 }, { threadId: "a" });
    const copy = (to: Saver) => copyThread(saver, "a", { threadId: "b", runId: "copy", to });
    const to = overrideMethods<Saver>(failCommit(saver, 2, tooBig), {
      updateRun: (runId, next) => copy(saver).then(() => saver.updateRun(runId, next)),
    });
    await expect(copy(to)).rejects.toThrow(errorWith("StateNotSerializable"));
    expect(await linesOf(saver, "b")).toHaveLength((await linesOf(saver, "a")).length);
  });

  test("fails with the import if it was queued behind it, leaving the thread empty", async () => {
    const saver = new MemorySaver();
    const graph = counter(saver);
    await graph.invoke({ n: 0 }, { threadId: "a" });
    let waiting: Promise<unknown> | undefined;
    const broken = failCommit(saver, 2, async () => {
      waiting = graph.invoke({ n: 0 }, { threadId: "b" }).catch((thrown: unknown) => thrown);
      const waits = async () => (await saver.listRuns({ threadId: "b", limit: 10 })).length === 2;
      await until(waits, { what: "the run to be queued" });
      return await tooBig();
    });
    await expect(copyThread(saver, "a", { threadId: "b", to: broken })).rejects.toThrow(
      errorWith("StateNotSerializable"),
    );
    expect(await waiting).toBeInstanceOf(AgentmaticError);
    expect([await saver.head("b"), await saver.listRuns({ threadId: "b", limit: 10 })]).toEqual([undefined, []]);
    expect((await graph.invoke({ n: 0 }, { threadId: "b" })).n).toBe(120);
  });

  test("never becomes active on a partial import, however many runs are queued", async () => {
    const saver = new MemorySaver();
    await counter(saver).invoke({ n: 0 }, { threadId: "a" });
    const updateRun = saver.updateRun.bind(saver);
    const activated: string[] = [];
    saver.updateRun = async (runId, next) => {
      if ((await saver.getRun(runId))?.active) activated.push(runId);
      return await updateRun(runId, next);
    };
    const broken = failCommit(saver, 2, async () => {
      await queueManyRuns(saver, "b");
      return await tooBig();
    });
    await expect(copyThread(saver, "a", { threadId: "b", to: broken, runId: "copy" })).rejects.toThrow(
      errorWith("StateNotSerializable"),
    );
    expect(activated).toEqual(["copy"]);
    expect(await saver.head("b")).toBeUndefined();
  });
});

describe("a thread whose only run was cancelled before its first step", () => {
  async function setUp() {
    const saver = new MemorySaver();
    const graph = counter(saver);
    await expect(graph.invoke({ n: 0 }, { threadId: "b", signal: AbortSignal.abort() })).rejects.toThrow(
      errorWith("Cancelled"),
    );
    for (const threadId of ["a", "c"]) await graph.invoke({ n: 0 }, { threadId });
    return { saver, graph, threads: await saver.threads({ limit: 100 }) };
  }

  test("can be copied, so a migration of all threads completes and can be repeated", async () => {
    const { saver, threads } = await setUp();
    expect(threads).toEqual(["a", "b", "c"]);
    const to = new MemorySaver();
    for (let round = 0; round < 2; round++) {
      for (const thread of threads) await copyThread(saver, thread, { to, runId: `copy-of-${thread}` });
      expect(await to.threads({ limit: 100 })).toEqual(threads);
    }
    const there = new MemorySaver();
    for (const thread of threads) await importThread(there, await linesOf(saver, thread));
    expect(await there.threads({ limit: 100 })).toEqual(threads);
  });

  test("can be the destination of a copy, and continues from the copied state", async () => {
    const { saver, graph } = await setUp();
    await copyThread(saver, "a", { threadId: "b" });
    expect((await graph.invoke({ n: 120 }, { threadId: "b" })).n).toBe(240);
    await copyThread(saver, "b", { threadId: "d" });
    expect((await graph.getState({ threadId: "d" }))?.values).toEqual({ n: 240 });
  });
});

describe("a copy with a companion LangGraph thread", () => {
  /** Creates threads with the marker channel that indicates a companion thread. */
  async function setUp(threadIds: readonly string[]) {
    const saver = new MemorySaver();
    const graph = new StateGraph({ [langgraphFeed]: Annotation<number>() })
      .addNode("n", () => ({}))
      .addEdge(START, "n")
      .compile({ checkpointer: saver });
    const use = async (threadId: string, value: number) => {
      await graph.invoke({ [langgraphFeed]: value }, { threadId });
    };
    for (const threadId of threadIds) await use(threadId, 1);
    return { saver, graph, use };
  }

  test("does not delete newer data when it is retried after copying only the companion", async () => {
    const { saver, graph, use } = await setUp(["t", toCompanionId("t")]);
    const state = { threadId: toCompanionId("copy"), runId: toCompanionId("own") };
    await copyThread(saver, toCompanionId("t"), state);
    for (const threadId of ["copy", state.threadId]) await use(threadId, 2);
    await expect(copyThread(saver, "t", { threadId: "copy", runId: "own" })).rejects.toMatchObject({
      code: "AlreadyExists",
    });
    expect((await graph.getState({ threadId: state.threadId }))?.values).toEqual({ [langgraphFeed]: 2 });
  });

  test("keeps the companion when it is repeated after the source has advanced", async () => {
    const { saver, use } = await setUp(["t", toCompanionId("t")]);
    const copy = () => copyThread(saver, "t", { threadId: "copy", runId: "own" });
    await copy();
    await use("t", 2);
    await expect(copy()).rejects.toMatchObject({ code: "AlreadyExists" });
    expect(await saver.head(toCompanionId("copy"))).toBeDefined();
  });

  test("keeps the companion when the reply to its last commit is lost", async () => {
    const { saver } = await setUp(["t", toCompanionId("t")]);
    const commit = saver.commit.bind(saver);
    saver.commit = async (batch) => {
      const results = await commit(batch);
      if (batch[0]!.fence.threadId === "copy") throw new AgentmaticError("Unavailable", "no answer");
      return results;
    };
    await expect(copyThread(saver, "t", { threadId: "copy" })).rejects.toThrow("no answer");
    expect(await saver.threads({ limit: 100 })).toEqual(["copy", "lg/copy", "lg/t", "t"]);
  });

  test("without a runId leaves nothing behind after an outage in either thread", async () => {
    for (const at of [1, 2]) {
      const { saver } = await setUp(["t", toCompanionId("t")]);
      const unavailable = failCommit(saver, at, () => Promise.reject(new AgentmaticError("Unavailable", "away")));
      await expect(copyThread(unavailable, "t", { threadId: "copy" })).rejects.toThrow("away");
      await copyThread(saver, "t", { threadId: "copy" });
    }
  });

  test("rolls back the companion when the main thread cannot be copied", async () => {
    const { saver } = await setUp(["t", toCompanionId("t"), "copy"]);
    await expect(copyThread(saver, "t", { threadId: "copy" })).rejects.toMatchObject({ code: "AlreadyExists" });
    expect(await saver.threads({ limit: 100 })).toEqual(["copy", toCompanionId("t"), "t"].sort());
  });
});

test("does not export a partially imported thread", async () => {
  const [from, to] = [new MemorySaver(), new MemorySaver()];
  await counter(from).invoke({ n: 0 }, { threadId: "t" });
  const unavailable = failCommit(to, 2, () => Promise.reject(new AgentmaticError("Unavailable", "away")));
  await expect(copyThread(from, "t", { to: unavailable, runId: "own" })).rejects.toThrow("away");
  await expect(linesOf(to, "t")).rejects.toMatchObject({ code: "ThreadBusy" });
  // The export also fails if the import completes between its reads of the head and of the runs.
  const listRuns = to.listRuns.bind(to);
  to.listRuns = async (query) => {
    to.listRuns = listRuns;
    await copyThread(from, "t", { to, runId: "own" });
    return await listRuns(query);
  };
  await expect(linesOf(to, "t")).rejects.toMatchObject({ code: "ThreadBusy" });
  expect(await linesOf(to, "t")).toHaveLength((await linesOf(from, "t")).length);
});

test("resumes a copy after the source gained a run without a checkpoint", async () => {
  const [from, to] = [new MemorySaver(), new MemorySaver()];
  await counter(from).invoke({ n: 0 }, { threadId: "t", caller: "ann" });
  const unavailable = failCommit(to, 2, () => Promise.reject(new AgentmaticError("Unavailable", "away")));
  await expect(copyThread(from, "t", { to: unavailable, runId: "own" })).rejects.toThrow("away");
  await admitRun(from, { threadId: "t", caller: "bob" });
  await copyThread(from, "t", { to, runId: "own" });
  expect((await counter(to).getState({ threadId: "t" }))?.values).toEqual({ n: 120 });
});

test("copies a thread even if one of its run records cannot be decrypted", async () => {
  const [store, to] = [new MemorySaver(), new MemorySaver()];
  const from = encrypted(store, { keys: new KeyRing([{ id: "k", key: new Uint8Array(32) }]) });
  await counter(from).invoke({ n: 0 }, { threadId: "t" });
  await admitRun(store, { threadId: "t" });
  await copyThread(from, "t", { to });
  expect((await counter(to).getState({ threadId: "t" }))?.values).toEqual({ n: 120 });
});
