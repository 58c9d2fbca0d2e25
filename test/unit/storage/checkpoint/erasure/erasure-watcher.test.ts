// @isolate counts the entries of process-wide caches

import { beforeEach, expect, test, vi } from "vitest";
import { CommitCache } from "../../../../../adapters/postgres/operations/commit-cache.ts";
import { createObjectCache } from "../../../../../adapters/s3/create-object-cache.ts";
import { AgentmaticError, Annotation, InMemoryCache, MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { closedStoreError } from "../../../../../src/run/errors/closed-store-error.ts";
import { EventBatchCodec } from "../../../../../src/server/rpc/worker/event-batch-codec.ts";
import { decodeLinkResponse, encodeLinkResponse } from "../../../../../src/server/rpc/worker/proto-conversion.ts";
import { StateDeltaCodec } from "../../../../../src/server/rpc/worker/state-delta-codec.ts";
import { ErasureWatcher } from "../../../../../src/storage/checkpoint/erasure/erasure-watcher.ts";
import { erase } from "../../../../../src/storage/savers.ts";
import { virtualPorts } from "../../../../../src/testing/mod.ts";
import { clearContentCaches } from "../../../../../src/util/content-caches.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { collectGarbage } from "../../../../support/measure/retained-memory.ts";
import { replayable } from "../../../../support/seed.ts";

beforeEach(clearContentCaches);

function setUp() {
  const [saver, ports] = [new MemorySaver(), virtualPorts()];
  const watcher = new ErasureWatcher(saver, ports);
  watcher.start();
  const eraseElsewhere = () =>
    saver.putDocument({ key: "cache/erasure", version: "1", expected: null, value: Uint8Array.of(1) });
  return { saver, ports, eraseElsewhere, [Symbol.dispose]: () => watcher.close() };
}

function fillStoreCaches(): () => unknown[] {
  const [commits, objects] = [new CommitCache(), createObjectCache<string[]>(100)];
  commits.set("t", { seq: 1, rowVersion: "1", written: new Map([[1, new Uint8Array(20_000)]]) });
  objects.set("t", ["diagnosis"], { size: 9 });
  return () => [commits.get("t"), objects.get("t")].filter(Boolean);
}

test("makes no request while nothing is cached", async () => {
  using app = setUp();
  const read = vi.spyOn(app.saver, "getDocument");
  await app.ports.advance(600_000);
  expect(read).not.toHaveBeenCalled();
});

test("an application without a watcher empties its caches a minute after each run", async () => {
  const ports = virtualPorts();
  const checkpointer = Object.assign(new MemorySaver(), { shared: true });
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("work", () => ({ text: "diagnosis" }))
    .addEdge(START, "work")
    .compile({ checkpointer, ports });
  for (const threadId of ["first", "second"]) {
    const readStoreCaches = fillStoreCaches();
    await graph.invoke({}, { threadId });
    await ports.advance(59_000);
    expect(readStoreCaches()).toHaveLength(2);
    await ports.advance(1_000);
    expect(readStoreCaches()).toEqual([]);
  }
});

test("empties the caches of an idle process after an erasure elsewhere, and only then", async () => {
  using app = setUp();
  const cache = new InMemoryCache();
  const set = vi.spyOn(cache, "set");
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("work", () => ({ text: "diagnosis" }), { cachePolicy: {} })
    .addEdge(START, "work")
    .compile({ checkpointer: app.saver, cache });
  await graph.invoke({}, { threadId: "t" });
  const readStoreCaches = fillStoreCaches();
  const count = async () => readStoreCaches().length + ((await cache.get(set.mock.calls[0]![0])) ? 1 : 0);
  await app.ports.advance(600_000);
  expect(await count()).toBe(3);
  await app.eraseElsewhere();
  await app.ports.advance(35_000);
  expect(await count()).toBe(0);
  const readLater = fillStoreCaches();
  await app.ports.advance(600_000);
  expect(readLater()).toHaveLength(2);
});

test("an idle application without a watcher drops erased node results, and polls until its store is closed", async () => {
  const [ports, cache] = [virtualPorts(), new InMemoryCache()];
  const checkpointer = Object.assign(new MemorySaver(), { shared: true });
  const [set, read] = [vi.spyOn(cache, "set"), vi.spyOn(checkpointer, "getDocument")];
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("work", () => ({ text: "diagnosis" }), { cachePolicy: {} })
    .addEdge(START, "work")
    .compile({ checkpointer, cache, ports });
  await graph.invoke({}, { threadId: "t" });
  const [key] = set.mock.calls[0]!;
  read.mockRejectedValueOnce(new AgentmaticError("Unavailable", "The store is down."));
  await ports.advance(3_600_000);
  expect(await cache.get(key)).toBeDefined();
  await checkpointer.putDocument({ key: "cache/erasure", version: "1", expected: null, value: Uint8Array.of(1) });
  await ports.advance(601_000);
  expect(await cache.get(key)).toBeUndefined();

  read.mockClear().mockRejectedValue(closedStoreError("test"));
  await ports.advance(3_600_000);
  expect(read).toHaveBeenCalledTimes(1);
});

test("an erasure empties a cache that has outlived its graph", async () => {
  const [checkpointer, cache] = [new MemorySaver(), new InMemoryCache()];
  const set = vi.spyOn(cache, "set");
  const handleRequest = () =>
    new StateGraph({ text: Annotation<string>() })
      .addNode("work", () => ({ text: "diagnosis" }), { cachePolicy: {} })
      .addEdge(START, "work")
      .compile({ checkpointer, cache })
      .invoke({}, { threadId: "t" });
  await handleRequest();
  const [key] = set.mock.calls[0]!;
  await collectGarbage();
  expect(await cache.get(key)).toBeDefined();
  await erase(checkpointer, { user: "mia" });
  expect(await cache.get(key)).toBeUndefined();
});

test("the erasing process empties its own at once", async () => {
  const read = fillStoreCaches();
  await erase(new MemorySaver(), { user: "mia" });
  expect(read()).toEqual([]);
});

test("states cross a link intact whenever its ends forget their bases, even if one is older", () =>
  replayable((random) => {
    const [encoder, decoder, olderDecoder] = [new StateDeltaCodec(), new StateDeltaCodec(), new StateDeltaCodec()];
    const lengths = [0, 0, 0, 0, 0, 0, 0, 0];
    for (let step = 0; step < 200; step++) {
      if (random() < 0.05) clearContentCaches();
      if (random() < 0.3 && encoder.takeClearNotice()) decoder.clear();
      const thread = Math.floor(random() * lengths.length);
      const state = Buffer.alloc(600_000 + ++lengths[thread]!, thread + 1);
      const encoded = encoder.encode(state);
      for (const each of [decoder, olderDecoder]) expect(state.equals(each.decode(encoded))).toBe(true);
    }
  }));

test("a worker's next heartbeat makes its coordinator forget their states", () => {
  const [worker, coordinator] = [new EventBatchCodec(), new EventBatchCodec()];
  const state = new Uint8Array(20_000).fill(1);
  coordinator.decodeState(worker.encodeState(state));
  const delta = worker.encodeState(state);
  const heartbeat = { type: "heartbeat", count: 1, active: 0, loopDelayMs: 0, waiting: 0 } as const;
  const beat = () => decodeLinkResponse(encodeLinkResponse(heartbeat, worker), coordinator);
  beat();
  expect(coordinator.decodeState(delta)).toEqual(state);
  clearContentCaches();
  beat();
  expect(() => coordinator.decodeState(delta)).toThrow(errorWith("DataLoss"));
});
