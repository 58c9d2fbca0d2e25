import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { gunzipSync } from "node:zlib";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { SqliteSaver } from "../../../../../adapters/sqlite/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { encodeValue } from "../../../../../src/storage/checkpoint/codec/state-codec.ts";
import { decodeChannelValues } from "../../../../../src/storage/checkpoint/format/decode-channel-values.ts";
import {
  blockObjectDeltas,
  createObjectDeltaGate,
  enableObjectDeltasIfNew,
} from "../../../../../src/storage/checkpoint/deltas/object-delta-setting.ts";
import { compressed, encrypted, KeyRing } from "../../../../../src/storage/savers.ts";
import { buildGraph, makeFiles } from "../../../../fixtures/object-deltas/graph.ts";
import { TestCluster } from "../../../cluster/test-cluster.ts";

const thread = { threadId: "t" };
afterEach(() => void vi.unstubAllEnvs());

test("an added entry is stored alone, also with encryption and compression", async () => {
  vi.stubEnv("AGENTMATIC_OBJECT_DELTAS", "true");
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
  vi.stubEnv("AGENTMATIC_OBJECT_DELTAS", "true");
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

test.each([
  ["a new cluster", 1],
  ["an old worker", 0],
  ["an unreachable worker", 0],
  ["a used store", 0],
])("with %s, an object gets %i deltas", async (situation, expected) => {
  const cluster = new TestCluster(buildGraph().plan);
  if (situation === "a used store") {
    const earlier = cluster.addCoordinator().coordinator;
    await cluster.settle(earlier.accept(cluster.request({ threadId: "earlier" })));
  }
  await cluster.addWorker("a", { objectDeltas: "if-new-store" });
  const { worker } = await cluster.addWorker("b", { objectDeltas: "if-new-store" });
  if (situation === "an old worker")
    vi.spyOn(worker, "info", "get").mockReturnValue({ ...worker.info, capabilities: [] });
  if (situation === "an unreachable worker") cluster.addresses.push("c");
  const { coordinator } = cluster.addCoordinator();
  for (const [index, files] of [makeFiles(0, 4), makeFiles(4), makeFiles(5)].entries()) {
    const request = cluster.request({ runId: `r${index}`, input: encodeValue({ files }) });
    await cluster.settle(coordinator.start(request).then(({ end }) => end));
  }
  const { checkpoint } = (await cluster.settle(coordinator.saver.get("t", "")))!;
  expect(checkpoint.pieces.files ?? []).toHaveLength(expected);
  expect(decodeChannelValues(checkpoint)).toEqual({ files: makeFiles(0, 6) });
});

test.each([0, 1, 2, 4, 8, 100])(
  "of a first delta and an old worker %i microtasks later, only one is let in",
  async (ticks) => {
    const [saver, { ids }] = [new MemorySaver(), systemPorts];
    await enableObjectDeltasIfNew(saver, ids);
    const gate = createObjectDeltaGate(saver, ids, false);
    expect(gate()).toBe(false);
    for (let tick = 0; tick < ticks; tick++) await undefined;
    const hasJoined = await blockObjectDeltas(saver, ids);
    await setImmediate();
    expect(gate()).toBe(!hasJoined);
  },
);

test("after an old worker has joined, only the operator can turn deltas on", async () => {
  const [saver, { ids }] = [new MemorySaver(), systemPorts];
  expect(await blockObjectDeltas(saver, ids)).toBe(true);
  expect(await enableObjectDeltasIfNew(saver, ids)).toBe(false);
  for (const isForced of [false, true]) {
    const gate = createObjectDeltaGate(saver, ids, isForced);
    gate();
    await setImmediate();
    expect([gate(), await blockObjectDeltas(saver, ids)]).toEqual([isForced, !isForced]);
  }
});

test("the stored sample opens, and without the setting its next change is stored whole", async () => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-deltas-"));
  const path = join(folder, "store.db");
  await writeFile(
    path,
    gunzipSync(await readFile(join(import.meta.dirname, "../../../../fixtures/object-deltas/store.db.gz"))),
  );
  const saver = new SqliteSaver({ path });
  onTestFinished(() => saver.close().then(() => rm(folder, { recursive: true })));
  await saver.setup();
  expect(await enableObjectDeltasIfNew(saver, systemPorts.ids)).toBe(true);
  expect((await saver.get("t", ""))!.checkpoint.pieces.files).toHaveLength(2);
  expect(await buildGraph(saver).invoke({ files: makeFiles(6) }, thread)).toEqual({
    files: { ...makeFiles(0, 7), file2: "edited" },
  });
  expect((await saver.get("t", ""))!.checkpoint.pieces).toEqual({});
});
