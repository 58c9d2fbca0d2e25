import fc from "fast-check";
import { describe, expect, test } from "vitest";
import { AgentmaticError } from "../../../../src/errors.ts";
import { Annotation, Command, END, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import type { Commit } from "../../../../src/storage/checkpoint/saver.ts";
import { copyThread, exportThread, importThread } from "../../../../src/storage/transfer/mod.ts";
import {
  admitAndClaim,
  bytes,
  commitFinalStep,
  commitStep,
  finishOf,
} from "../../../../src/testing/conformance/fixtures.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { givenPath, givenSeed, isLong } from "../../../support/seed.ts";

const [seed, path] = [givenSeed(), givenPath()];
const replay = { ...(seed === undefined ? {} : { seed }), ...(path === undefined ? {} : { path }) };

const list = () => Annotation<string[], string[]>({ reducer: (all, more) => [...all, ...more], default: () => [] });

/** Builds a graph that appends enough per step to be stored as deltas, then interrupts in a subgraph. */
function chatGraph(checkpointer: MemorySaver, steps: number) {
  const inner = new StateGraph({ answer: Annotation<string>() })
    .addNode("ask", (_state, { interrupt }) => ({ answer: interrupt<string>("go on?") }))
    .addEdge(START, "ask")
    .compile({ name: "inner" });
  return new StateGraph({ log: list(), count: Annotation<number>(), answer: Annotation<string>() })
    .addNode("say", ({ count = 0 }) => ({ log: [`${count} ${"x".repeat(1_000)}`], count: count + 1 }))
    .addNode("inner", inner)
    .addEdge(START, "say")
    .addConditionalEdges("say", ({ count }) => (count < steps ? "say" : "inner"), ["say", "inner"])
    .addEdge("inner", END)
    .compile({ name: "talk", checkpointer });
}

async function historyOf(graph: ReturnType<typeof chatGraph>, threadId: string) {
  const all = [];
  for await (const { values, next, config, tasks } of graph.getStateHistory({ threadId })) {
    const interrupts = tasks.flatMap((task) => task.interrupts.map(({ value }) => value));
    all.push({ values, next, id: config.configurable?.checkpoint_id, interrupts });
  }
  return all;
}

async function linesOf(saver: MemorySaver, threadId: string): Promise<string[]> {
  const lines: string[] = [];
  for await (const line of exportThread(saver, threadId)) lines.push(line);
  return lines;
}

describe("a thread that is exported and imported", () => {
  test("keeps its history, and its pending interrupt can be resumed in the new store", async () => {
    const [from, to] = [new MemorySaver(), new MemorySaver()];
    const graph = chatGraph(from, 60);
    await graph.invoke({ log: ["first"] }, { threadId: "t", maxSteps: 100 });
    const lines = await linesOf(from, "t");
    expect(JSON.parse(lines[0]!)).toMatchObject({ agentmatic: "thread", format: 1, threadId: "t" });
    const done = await importThread(to, lines, { threadId: "copy" });
    expect(done.checkpoints).toBe(lines.length - 2);
    const copy = chatGraph(to, 60);
    expect(await historyOf(copy, "copy")).toEqual(await historyOf(graph, "t"));
    const end = await copy.invoke(new Command({ resume: "yes" }), { threadId: "copy" });
    expect([end.log.length, end.answer]).toEqual([61, "yes"]);
    expect((await graph.getState({ threadId: "t" }))?.next).toEqual(["inner"]);
  });

  test("keeps its history after any prune", async () => {
    await fc.assert(
      fc.asyncProperty(fc.integer({ min: 1, max: 90 }), fc.integer({ min: 1, max: 40 }), async (steps, keepLast) => {
        const saver = new MemorySaver();
        const graph = chatGraph(saver, steps);
        await graph.invoke({ log: ["first"] }, { threadId: "t", maxSteps: 100 });
        await saver.prune({ threadId: "t", keepLast });
        await copyThread(saver, "t", { threadId: "copy" });
        expect(await historyOf(graph, "copy")).toEqual(await historyOf(graph, "t"));
        const remaining = await saver.commits({ threadId: "copy", afterSeq: 0, limit: 1_000 });
        expect(remaining.some(({ hollow }) => hollow)).toBe(false);
        for (const threadId of ["t", "copy"]) {
          const end = await graph.invoke(new Command({ resume: "yes" }), { threadId });
          expect([end.log.length, end.answer]).toEqual([steps + 1, "yes"]);
        }
      }),
      { numRuns: isLong ? 25 : 10, ...replay },
    );
  });

  test("does not grow excessively when many checkpoints remain after a prune", async () => {
    const saver = new MemorySaver();
    await chatGraph(saver, 600).invoke({ log: [] }, { threadId: "t", maxSteps: 1_000 });
    await saver.prune({ threadId: "t", keepLast: 300 });
    const to = new MemorySaver();
    await copyThread(saver, "t", { to });
    const bytes = async (store: MemorySaver) => {
      const commits = await store.commits({ threadId: "t", afterSeq: 0, limit: 1_000 });
      const parts = commits.flatMap(({ checkpoint: { values, changes = {} } }) => [values, changes]);
      return parts.flatMap((part) => Object.values(part)).reduce((sum, { length }) => sum + length, 0);
    };
    expect(await bytes(to)).toBeLessThan(3 * (await bytes(saver)));
    expect(await historyOf(chatGraph(to, 600), "t")).toEqual(await historyOf(chatGraph(saver, 600), "t"));
  });

  test("keeps its residency rule, and is rejected by a store outside it", async () => {
    const [here, there] = [new MemorySaver({ region: "eu-west-1" }), new MemorySaver({ region: "us-east-1" })];
    const graph = new StateGraph({ log: list() })
      .addNode("say", () => ({ log: ["said"] }))
      .addEdge(START, "say")
      .compile({ name: "talk", checkpointer: here, region: "eu-west-1" });
    const residency = { regions: ["eu-west-1"] };
    await graph.invoke({ log: [] }, { threadId: "t", residency });
    await expect(copyThread(here, "t", { to: there })).rejects.toMatchObject({ code: "ResidencyViolation" });
    expect(await there.head("t")).toBeUndefined();
    const { runId } = await copyThread(here, "t", { threadId: "copy" });
    expect((await here.getRun(runId))?.spec.residency).toEqual(residency);
    expect((await here.head("copy"))?.runId).toBe(runId);
  });
});

describe("an import", () => {
  async function exported() {
    const saver = new MemorySaver();
    await chatGraph(saver, 3).invoke({ log: [] }, { threadId: "t" });
    return { saver, lines: await linesOf(saver, "t") };
  }

  test("changes nothing if the destination exists or the source does not", async () => {
    const { saver, lines } = await exported();
    const before = await linesOf(saver, "t");
    await expect(importThread(saver, lines)).rejects.toMatchObject({ code: "AlreadyExists" });
    await expect(copyThread(saver, "t", {})).rejects.toMatchObject({ code: "AlreadyExists" });
    await expect(copyThread(saver, "unknown", { threadId: "u" })).rejects.toMatchObject({ code: "NotFound" });
    expect(await linesOf(saver, "t")).toEqual(before);
  });

  test.each([
    [
      "that is truncated",
      (lines: string[]) => lines.slice(0, -1),
      errorWith("InvalidArgument", { reason: "truncated" }),
    ],
    [
      "with a missing commit",
      (lines: string[]) => lines.toSpliced(2, 1),
      errorWith("InvalidArgument", { reason: "commit-count-mismatch" }),
    ],
    ["with invalid JSON", (lines: string[]) => lines.with(3, "{"), invalidField("line 4")],
    [
      "with reordered commits",
      (lines: string[]) => [lines[0]!, lines[2]!, lines[1]!, ...lines.slice(3)],
      errorWith("InvalidArgument", { reason: "out-of-order" }),
    ],
    [
      "with two headers",
      (lines: string[]) => [lines[0]!, ...lines],
      errorWith("InvalidArgument", { reason: "duplicate-header" }),
    ],
    [
      "followed by a second export",
      (lines: string[]) => [...lines, "", ...lines],
      errorWith("InvalidArgument", { reason: "trailing-data" }),
    ],
    [
      "with invalid base64",
      (lines: string[]) => lines.with(1, lines[1]!.replace(/"body":"[^"]+"/, '"body":"?"')),
      invalidField("line 2.checkpoint.body"),
    ],
    [
      "in a newer format",
      (lines: string[]) => lines.with(0, lines[0]!.replace('"format":1', '"format":2')),
      errorWith("FailedPrecondition", {}, "line 1.format", 2),
    ],
    [
      "without any commit",
      (lines: string[]) => [
        lines[0]!.replace(/"checkpointId":"[^"]+"/, '"checkpointId":""'),
        JSON.stringify({ type: "end", commits: 0 }),
      ],
      invalidField("line 1.checkpointId"),
    ],
    [
      "with a duplicate checkpoint ID",
      (lines: string[]) => {
        const [{ checkpointId }, again] = [JSON.parse(lines[1]!).checkpoint, JSON.parse(lines[2]!)];
        return lines.with(2, JSON.stringify({ ...again, checkpoint: { ...again.checkpoint, checkpointId } }));
      },
      errorWith("InvalidArgument", { reason: "duplicate-checkpoint" }),
    ],
    ["that is empty", () => [], errorWith("InvalidArgument", { reason: "missing-header" })],
  ])("rejects an export %s and stores nothing", async (_what, corrupt, error) => {
    const { lines } = await exported();
    const to = new MemorySaver();
    await expect(importThread(to, corrupt(lines))).rejects.toThrow(error);
    expect(await to.head("t")).toBeUndefined();
    expect(await to.threads({ limit: 1 })).toEqual([]);
    await importThread(to, lines);
    expect((await linesOf(to, "t")).length).toBe(lines.length);
  });

  test("resumes after a crash, and is idempotent once complete", async () => {
    const saver = new MemorySaver();
    await chatGraph(saver, 120).invoke({ log: [] }, { threadId: "t", maxSteps: 200 });
    const lines = await linesOf(saver, "t");
    const to = new MemorySaver();
    let batches = 0;
    const crashing = new Proxy(to, {
      get: (target, name) => {
        if (name === "commit") batches++;
        if (batches > 1) return () => Promise.reject(new Error("the process is gone"));
        const value: unknown = Reflect.get(target, name, target);
        return typeof value === "function" ? value.bind(target) : value;
      },
    });
    await expect(importThread(crashing, lines, { runId: "import-1" })).rejects.toThrow("the process is gone");
    const half = (await to.head("t"))!;
    expect(half.seq).toBeGreaterThan(0);
    await expect(importThread(to, lines, { runId: "import-2" })).rejects.toMatchObject({ code: "AlreadyExists" });
    const done = await importThread(to, lines, { runId: "import-1" });
    await chatGraph(to, 120).invoke(new Command({ resume: "yes" }), { threadId: "t" });
    expect(await importThread(to, lines, { runId: "import-1" })).toEqual(done);
    await to.deleteThread("t");
    await importThread(to, lines, { runId: "import-1" });
    expect((await to.commits({ threadId: "t", afterSeq: 0, limit: 1_000 })).length).toBe(done.checkpoints);
    expect(await historyOf(chatGraph(to, 120), "t")).toEqual(await historyOf(chatGraph(saver, 120), "t"));
  });

  test("limits the bytes per commit batch, counting both values and deltas", async () => {
    const saver = new MemorySaver();
    const graph = new StateGraph({ log: list(), n: Annotation<number>() })
      .addNode("add", ({ n }) => ({ log: ["x".repeat(300_000)], n: n + 1 }))
      .addEdge(START, "add")
      .addConditionalEdges("add", ({ n }) => (n < 60 ? "add" : END), ["add", END])
      .compile({ checkpointer: saver, maxSteps: 100 });
    await graph.invoke({ n: 0 }, { threadId: "t" });
    const sizes: number[] = [];
    const to = beforeCall(new MemorySaver(), "commit", (batch: readonly Commit[]) => {
      // A single commit may exceed the batch limit.
      if (batch.length === 1) return;
      const parts = batch.flatMap(({ checkpoint }) => [checkpoint?.values ?? {}, checkpoint?.changes ?? {}]);
      sizes.push(parts.flatMap((part) => Object.values(part)).reduce((sum, { length }) => sum + length, 0));
    });
    await copyThread(saver, "t", { to });
    expect(sizes.length).toBeGreaterThan(1);
    expect(Math.max(...sizes)).toBeLessThanOrEqual(8 * 1024 * 1024);
  });

  test("rejects a checkpoint that references a delta as a full value, and stores nothing", async () => {
    const saver = new MemorySaver();
    await chatGraph(saver, 12).invoke({ log: [] }, { threadId: "t" });
    const lines = await linesOf(saver, "t");
    const at = lines.findLastIndex((line) => JSON.parse(line).checkpoint?.deltas?.log);
    const commit = JSON.parse(lines[at]!);
    commit.checkpoint.versions.log = commit.checkpoint.deltas.log.shift();
    const to = new MemorySaver();
    await expect(importThread(to, lines.with(at, JSON.stringify(commit)))).rejects.toMatchObject({ code: "DataLoss" });
    expect(await to.threads({ limit: 1 })).toEqual([]);
  });
});

/** Wraps a saver so that `before` runs ahead of each call to `method`. */
function beforeCall(saver: MemorySaver, method: "commits" | "commit", before: (args: never) => unknown): MemorySaver {
  return new Proxy(saver, {
    get: (target, name) => {
      const value: unknown = Reflect.get(target, name, target);
      if (typeof value !== "function") return value;
      if (name !== method) return value.bind(target);
      return async (...args: unknown[]) => {
        await before(args[0] as never);
        return await value.apply(target, args);
      };
    },
  });
}

describe("a copy that is disrupted", () => {
  async function setUpLongThread() {
    const saver = new MemorySaver();
    await chatGraph(saver, 120).invoke({ log: [] }, { threadId: "t", maxSteps: 200 });
    await chatGraph(saver, 120).invoke(new Command({ resume: "yes" }), { threadId: "t" });
    return { saver, to: new MemorySaver() };
  }

  test.each([undefined, "copy-1"])(
    "fails with Conflict and leaves nothing when the source is deleted (runId %s)",
    async (runId) => {
      const { saver, to } = await setUpLongThread();
      let pages = 0;
      const deleted = beforeCall(saver, "commits", () => (++pages === 3 ? saver.deleteThread("t") : undefined));
      const copied = copyThread(deleted, "t", { to, ...(runId === undefined ? {} : { runId }) });
      await expect(copied).rejects.toMatchObject({ code: "Conflict" });
      expect(pages).toBe(3);
      expect([await to.head("t"), await to.listRuns({ limit: 10 })]).toEqual([undefined, []]);
    },
  );

  test("fails with Conflict when the checkpoint being copied is pruned", async () => {
    const saver = new MemorySaver();
    const holding = await admitAndClaim(saver, { threadId: "t" });
    await commitStep(saver, holding, { values: { kept: bytes("kept") }, finish: finishOf(holding) });
    const pruned = beforeCall(saver, "commits", async () => {
      await commitFinalStep(saver, { ...(await admitAndClaim(saver, { threadId: "t" })), versions: holding.versions });
      await saver.prune({ threadId: "t" });
    });
    await expect(copyThread(pruned, "t", { to: new MemorySaver() })).rejects.toMatchObject({ code: "Conflict" });
  });

  test("is rolled back after a store failure if it has no runId to resume with", async () => {
    const { saver, to } = await setUpLongThread();
    let batches = 0;
    const failing = beforeCall(to, "commit", () => {
      if (++batches === 2) throw new AgentmaticError("Unavailable", "out of reach");
    });
    await expect(copyThread(saver, "t", { to: failing })).rejects.toMatchObject({ code: "Unavailable" });
    expect([await to.head("t"), await to.listRuns({ limit: 10 })]).toEqual([undefined, []]);
  });

  test.each([100, 3])("does not resume after the source was pruned to %i checkpoints", async (keepLast) => {
    const { saver, to } = await setUpLongThread();
    let batches = 0;
    const failing = beforeCall(to, "commit", () => {
      if (++batches === 2) throw new AgentmaticError("Unavailable", "out of reach");
    });
    const copied = copyThread(saver, "t", { to: failing, runId: "copy-1" });
    await expect(copied).rejects.toMatchObject({ code: "Unavailable" });
    expect((await to.head("t"))?.seq).toBeGreaterThan(0);
    await saver.prune({ threadId: "t", keepLast });
    const again = copyThread(saver, "t", { to, runId: "copy-1" });
    await expect(again).rejects.toMatchObject({ code: "FailedPrecondition" });
    expect(await to.head("t")).toBeUndefined();
    await copyThread(saver, "t", { to, runId: "copy-2" });
    expect(await historyOf(chatGraph(to, 120), "t")).toEqual(await historyOf(chatGraph(saver, 120), "t"));
  });
});
