import { expect, test } from "vitest";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { checkSizes, defaultMaxCommitBytes } from "../../../../src/storage/checkpoint/size-limits.ts";
import { limited } from "../../../../src/storage/savers.ts";
import { admitAndClaim, commitStep, nextCommit, taskWrites } from "../../../../src/testing/conformance/fixtures.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";

const bytes = (length: number) => new Uint8Array(length).fill(1);

test("rejects only the oversized entries of a batch, and keeps the order of results", async () => {
  const saver = limited(new MemorySaver(), { maxValueBytes: 1_000, maxCommitBytes: 1_500 });
  const all = await Promise.all(["a", "b", "c", "d"].map((name) => admitAndClaim(saver, { threadId: name })));
  const sizes = [{ x: 1_000 }, { x: 1_001 }, { x: 800, y: 900 }, { x: 1 }];
  const batch = all.map((holding, index) => {
    const values = Object.fromEntries(Object.entries(sizes[index]!).map(([name, size]) => [name, bytes(size)]));
    return nextCommit(holding, { values });
  });
  const results = await saver.commit(batch);
  expect(results.map((result) => (result.ok ? "ok" : result.error))).toEqual([
    "ok",
    errorWith("StateNotSerializable", { path: "x", bytes: 1_001, maxBytes: 1_000 }),
    errorWith("StateNotSerializable", { path: "y", maxBytes: 1_500 }, 900),
    "ok",
  ]);
  const long = taskWrites(all[0]!, "task", { data: bytes(1_001) });
  const [first, second] = await saver.putWrites([
    { fence: all[0]!.fence, writes: [long] },
    { fence: all[0]!.fence, writes: [taskWrites(all[0]!, "task")] },
  ]);
  expect(first).toMatchObject({ ok: false, error: { code: "StateNotSerializable", details: { bytes: 1_001 } } });
  expect(second).toEqual({ ok: true });
  expect((await saver.get("b", ""))?.checkpoint).toBeUndefined();
  await commitStep(saver, all[1]!);
});

test("limits can only be lowered", () => {
  for (const maxValueBytes of [0, 1.5, Number.NaN, 17 * 1024 * 1024]) {
    expect(() => limited(new MemorySaver(), { maxValueBytes })).toThrow(invalidField("maxValueBytes"));
  }
  expect(() => limited(new MemorySaver(), { maxCommitBytes: defaultMaxCommitBytes + 1 })).toThrow(
    invalidField("maxCommitBytes"),
  );
});

test("counts a checkpoint's body and deltas", () => {
  const checkpoint = {
    ns: "",
    checkpointId: "c",
    parentId: null,
    runId: "r",
    step: 1,
    versions: {},
    values: {},
    changes: { list: bytes(40) },
    body: bytes(60),
  };
  const limits = { maxValueBytes: 50, maxCommitBytes: 1_000 };
  expect(checkSizes({ checkpoint }, limits)?.details).toMatchObject({ path: "", bytes: 60, maxBytes: 50 });
  expect(checkSizes({ checkpoint }, { maxValueBytes: 60, maxCommitBytes: 99 })?.details).toMatchObject({
    bytes: 100,
    maxBytes: 99,
  });
  expect(checkSizes({ checkpoint }, { maxValueBytes: 60, maxCommitBytes: 100 })).toBeUndefined();
});

test("fails a run whose state is too large, and leaves its thread usable", async () => {
  const saver = limited(new MemorySaver(), { maxCommitBytes: 2_000, maxValueBytes: 1_500 });
  const graph = new StateGraph({ n: Annotation<number>, text: Annotation<string>, more: Annotation<string> })
    .addNode("grow", ({ n }) => ({ text: "x".repeat(n), more: "y".repeat(n) }))
    .addEdge(START, "grow")
    .compile({ checkpointer: saver });
  await expect(graph.invoke({ n: 1_600 }, { threadId: "t" })).rejects.toThrow(
    errorWith("StateNotSerializable", { maxBytes: 1_500 }),
  );
  await expect(graph.invoke({ n: 1_200 }, { threadId: "t" })).rejects.toThrow(
    errorWith("StateNotSerializable", { maxBytes: 2_000 }),
  );
  const { text } = await graph.invoke({ n: 300 }, { threadId: "t" });
  expect(text).toHaveLength(300);
  const runs = await saver.listRuns({ threadId: "t", limit: 10 });
  expect(runs.map(({ state }) => state.status).sort()).toEqual(["failed", "failed", "succeeded"]);
});

test("names the channel when a node's pending writes are too large", async () => {
  const checkpointer = limited(new MemorySaver(), { maxValueBytes: 1_000 });
  const graph = new StateGraph({ title: Annotation<string>(), essay: Annotation<string>() })
    .addNode("write", () => ({ title: "short", essay: "x".repeat(2_000) }))
    .addNode("wait", (_, { signal }) => new Promise<object>((resolve) => signal.addEventListener("abort", resolve)))
    .addEdge(START, "write")
    .addEdge(START, "wait")
    .compile({ checkpointer });
  await expect(graph.invoke({}, { threadId: "t" })).rejects.toMatchObject({
    message: expect.stringMatching(/^(?=.*essay)(?=.*20\d\d).*\bwrite\b/),
    details: { path: "essay" },
  });
});
