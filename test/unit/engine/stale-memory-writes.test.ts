/** Long-term memory is outside the thread's fence, so each write checks that its attempt is still current. */
import { expect, test, vi } from "vitest";
import { entrypoint, MemorySaver, type Saver } from "../../../src/mod.ts";
import { longTermStore } from "../../../src/storage/long-term-store/store-for-saver.ts";
import { erase } from "../../../src/storage/retention/erasure.ts";
import { stepsGraph, TestCluster } from "../cluster/test-cluster.ts";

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
  const graph = entrypoint({ name: "remember", checkpointer: saver }, async (_: unknown, { store }) => {
    write = store.put(...address, {});
    await stalled;
  });
  await graph.invoke({}, { threadId: "t" });
  release();
  await write;
  expect(await longTermStore(saver).get(...address)).not.toBeNull();
});
