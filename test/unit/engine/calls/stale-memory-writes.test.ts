/** Long-term memory is outside the thread's fence, so each write checks that its attempt is still current. */
import { setImmediate } from "node:timers/promises";
import { expect, test, vi } from "vitest";
import { Annotation, entrypoint, MemorySaver, type Saver, START, StateGraph } from "../../../../src/mod.ts";
import { longTermStore } from "../../../../src/storage/long-term-store/store-for-saver.ts";
import { erase } from "../../../../src/storage/retention/erasure/erasure.ts";
import { stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

const address = [["notes"], "k"] as const;

/** Delays the saver's first read of an item until `release` is called. */
function stallFirstRead(saver: Saver) {
  const [stalled, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const read = saver.getDocument.bind(saver);
  const spy = vi.spyOn(saver, "getDocument").mockImplementation(async (key) => {
    if (key.startsWith("item/")) {
      spy.mockRestore();
      stalled.resolve();
      await released.promise;
    }
    return await read(key);
  });
  return { stalled: stalled.promise, release: released.resolve };
}

test("a node that has not noticed its user's erasure cannot write a memory", async () => {
  const saver = new MemorySaver();
  const graph = entrypoint({ name: "remember", checkpointer: saver }, async (_: unknown, { store }) => {
    await erase(saver, { user: "mia" }, { cancel: true });
    await store.put(...address, { likes: "tea" });
  });
  await expect(graph.invoke({}, { threadId: "t", user: "mia" })).rejects.toThrow();
  expect(await longTermStore(saver).get(...address)).toBeNull();
});

/** Starts Mia's run, whose write of an item stays on its way to the store until `release` is called. */
async function startStalledWrite(saver: Saver, stalledWrite: "first" | "value") {
  const [stalled, released, ended] = [
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
  ];
  const put = saver.putDocument.bind(saver);
  /** What a crash of the worker just after that write would leave in the store. */
  let stored = "";
  const spy = vi.spyOn(saver, "putDocument").mockImplementation(async (write) => {
    const text = new TextDecoder().decode(write.value);
    if (!write.key.startsWith("item/") || (stalledWrite === "value" && !text.includes("tea"))) return await put(write);
    spy.mockRestore();
    stalled.resolve();
    await released.promise;
    await put(write);
    stored = text;
  });
  const graph = entrypoint({ name: "remember", checkpointer: saver, memoryScope: "tenant" }, (_: unknown, { store }) =>
    store.put(...address, { likes: "tea" }).finally(ended.resolve),
  );
  const run = graph.invoke({}, { threadId: "t", user: "mia" }).catch(() => {});
  await stalled.promise;
  return async function release(): Promise<string> {
    released.resolve();
    await Promise.all([run, ended.promise]);
    return stored;
  };
}

test.each([
  ["first", "new"],
  ["value", "new"],
  ["first", "shared"],
  ["value", "shared"],
] as const)(
  "the %s write to a %s item stores nothing personal if it stalls throughout an erasure",
  async (write, item) => {
    const saver = new MemorySaver();
    const memories = longTermStore(saver);
    if (item === "shared") await memories.put(...address, { likes: "coffee" });
    const before = await memories.search([]);
    const release = await startStalledWrite(saver, write);
    expect(await memories.search([])).toEqual(before);
    await erase(saver, { user: "mia" }, { cancel: true });
    expect(await release()).not.toMatch(/mia|tea/);
    expect(await memories.search([])).toEqual(before);
    expect(await saver.listDocuments({ prefix: "item/", limit: 9 })).toHaveLength(before.length);
  },
);

test("a write that stalls throughout another person's erasure is stored", async () => {
  const saver = new MemorySaver();
  const release = await startStalledWrite(saver, "value");
  await erase(saver, { user: "bob" });
  await release();
  expect(await longTermStore(saver).get(...address)).toMatchObject({ value: { likes: "tea" } });
});

test.each(["put", "delete"] as const)("a former owner's delayed %s keeps its successor's value", async (method) => {
  let staleWrite: Promise<unknown> | undefined;
  const cluster = new TestCluster(
    stepsGraph((name, { store }) => {
      if (staleWrite) return store.put(...address, { name });
      staleWrite = store[method](...address, { name: "stale" }).catch(() => {});
      return staleWrite;
    }),
  );
  const saver = new MemorySaver({ store: cluster.world.store });
  Object.defineProperty(saver, "shared", { value: true });
  const { stalled, release } = stallFirstRead(saver);
  const { proc } = await cluster.addWorker("w0", { saver });
  const { coordinator } = cluster.addCoordinator({ workers: ["w0", "w1"] });
  await cluster.settle(coordinator.start(cluster.request()));
  await cluster.until(() => staleWrite !== undefined);
  await stalled;
  proc.paused = true;
  await cluster.addWorker("w1");
  await vi.waitUntil(() => cluster.until(() => cluster.runState().status === "succeeded"), 20_000);
  release();
  await staleWrite;
  expect(await longTermStore(saver).get(...address)).toMatchObject({ value: { name: "three" } });
});

test("a write that the node did not await is stored after the run has succeeded", async () => {
  const saver = new MemorySaver();
  const { stalled, release } = stallFirstRead(saver);
  let write: Promise<void> | undefined;
  const graph = new StateGraph({ note: Annotation<string>() })
    .addNode("remember", async (_state, { store }) => {
      write = store.put(...address, {});
      await stalled;
    })
    .addEdge(START, "remember")
    .compile({ checkpointer: saver });
  await graph.invoke({}, { threadId: "t" });
  release();
  await write;
  expect(await longTermStore(saver).get(...address)).not.toBeNull();
});

test("60 users can write one shared item at once, although each must reserve it", async () => {
  const saver = new MemorySaver();
  const put = saver.putDocument.bind(saver);
  // Over a network, all writers have read a version before the first write arrives.
  let roundTrip: Promise<void> | undefined;
  vi.spyOn(saver, "putDocument").mockImplementation(async (write) => {
    roundTrip ??= setImmediate().then(() => (roundTrip = undefined));
    await roundTrip;
    return await put(write);
  });
  const graph = entrypoint({ name: "remember", checkpointer: saver, memoryScope: "tenant" }, (_: unknown, { store }) =>
    store.put(...address, { likes: "tea" }),
  );
  const runs = Array.from({ length: 60 }, (_, at) => graph.invoke({}, { threadId: `t${at}`, user: `u${at}` }));
  expect((await Promise.allSettled(runs)).filter(({ status }) => status === "rejected").length).toBe(0);
});
