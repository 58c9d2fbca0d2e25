import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { SqliteSaver } from "../../../../../adapters/sqlite/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { encodeValue } from "../../../../../src/storage/checkpoint/codec/state-codec.ts";
import { decodeChannelValues } from "../../../../../src/storage/checkpoint/format/decode-channel-values.ts";
import { compressed, encrypted, KeyRing } from "../../../../../src/storage/savers.ts";
import { buildGraph, makeFiles } from "../../../../fixtures/object-deltas/graph.ts";
import { TestCluster } from "../../../cluster/test-cluster.ts";

const thread = { threadId: "t" };

test("an added entry is stored alone, also with encryption and compression", async () => {
  const keys = KeyRing.parse(
    `k:${Buffer.from(Array.from({ length: 32 }, (_, at) => at * 7)).toString("base64")}`,
    "keys",
  );
  const saver = compressed(encrypted(new MemorySaver(), { keys }));
  const graph = buildGraph(saver);
  for (const files of [makeFiles(0, 100), makeFiles(100), makeFiles(101)]) await graph.invoke({ files }, thread);
  const { checkpoint } = (await saver.get("t", ""))!;
  expect(checkpoint.pieces.files!.map(({ length }) => Math.round(length / 1024))).toEqual([4, 4]);
  expect(decodeChannelValues(checkpoint)).toEqual({ files: makeFiles(0, 102) });
});

test("a value may shrink, or change between object, list and text", async () => {
  const graph = new StateGraph({ value: Annotation<unknown>({ reducer: (_old, next) => next, default: () => null }) })
    .addNode("keep", () => ({}))
    .addEdge(START, "keep")
    .compile({ checkpointer: new MemorySaver() });
  const objects = [makeFiles(0, 9), makeFiles(0, 10), makeFiles(1, 9), { ...makeFiles(1, 9), at: new Date(0) }];
  for (const value of [
    ...objects,
    ...objects.map(Object.values),
    ...objects,
    "é".repeat(9_000),
    `${"é".repeat(8_999)}è`,
  ]) {
    await graph.invoke({ value }, thread);
    expect((await graph.getState(thread))!.values).toEqual({ value });
  }
});

test("workers store an object as deltas", async () => {
  const cluster = new TestCluster(buildGraph().plan);
  await cluster.addWorker("a");
  const { coordinator } = cluster.addCoordinator();
  for (const [index, files] of [makeFiles(0, 4), makeFiles(4), makeFiles(5)].entries()) {
    const request = cluster.request({ runId: `r${index}`, input: encodeValue({ files }) });
    await cluster.settle(coordinator.start(request).then(({ end }) => end));
  }
  const { checkpoint } = (await cluster.settle(coordinator.saver.get("t", "")))!;
  expect(checkpoint.pieces.files).toHaveLength(2);
  expect(decodeChannelValues(checkpoint)).toEqual({ files: makeFiles(0, 6) });
});

test("the stored sample opens, and takes further deltas", async () => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-deltas-"));
  const path = join(folder, "store.db");
  await writeFile(
    path,
    gunzipSync(await readFile(join(import.meta.dirname, "../../../../fixtures/object-deltas/store.db.gz"))),
  );
  const saver = new SqliteSaver({ path });
  onTestFinished(() => saver.close().then(() => rm(folder, { recursive: true })));
  await saver.setup();
  expect((await saver.get("t", ""))!.checkpoint.pieces.files).toHaveLength(2);
  expect(await buildGraph(saver).invoke({ files: makeFiles(6) }, thread)).toEqual({
    files: { ...makeFiles(0, 7), file2: "edited" },
  });
  expect((await saver.get("t", ""))!.checkpoint.pieces.files).toHaveLength(3);
});
