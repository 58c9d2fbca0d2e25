/** P32: whenever a worker dies after a failover, the store has every result that a stored result was computed from. */
import { expect, test, vi } from "vitest";
import { Annotation, entrypoint, MemorySaver, MemoryStore, START, StateGraph } from "../../../src/mod.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { snapshotStore } from "../../simulation/cluster/store-failovers.ts";
import { generator, isLong } from "../../support/seed.ts";

const range = (length: number) => Array.from({ length }, (_, index) => index);

function storedText(store: MemoryStore): string {
  const writes = [...(store.threads.get("t")?.writes?.values() ?? [])].flatMap((byTask) => [...byTask.values()]);
  return writes.map(({ data }) => new TextDecoder().decode(data)).join();
}

test.each(range(isLong ? 300 : 12))(
  "seed %i: no stored task lacks a task that had finished before it started",
  async (seed) => {
    const random = generator(seed + 1);
    const below = (limit: number) => Math.floor(random() * limit);
    const delay = async () => {
      for (let turns = below(4); turns > 0; turns--) await new Promise(setImmediate);
    };
    const lanes = [1, 3, 30][seed % 3]!;
    const store = new MemoryStore();
    const saver = new MemorySaver({ store });
    const finished: string[] = [];
    const inputs = new Map<string, string[]>();
    const holes = new Set<string>();
    const lagsAt = below(2 * lanes);
    const promotesAt = lagsAt + 1 + below(2 * lanes);
    const execute = vi.fn((name: string) => name);
    let requests = 0;
    let promote = () => {};
    const checkpointer = overrideMethods<Saver>(saver, {
      async putWrites(batch) {
        await delay();
        if (requests === lagsAt) promote = snapshotStore(store);
        if (requests++ === promotesAt) promote();
        const results = await saver.putWrites(batch);
        const text = storedText(store);
        for (const [name, earlier] of inputs)
          if (text.includes(name) && !earlier.every((other) => text.includes(other))) holes.add(name);
        await delay();
        return results;
      },
    });
    const graph = entrypoint({ name: "lanes", checkpointer }, async (_: unknown, ctx) => {
      const runLane = async (lane: number) => {
        for (const name of range(5).map((step) => `<${lane}.${step}>`)) {
          inputs.set(name, [...finished]);
          finished.push(await ctx.task("step", () => execute(name)));
        }
      };
      await Promise.all(range(lanes).map(runLane));
    });

    await graph.invoke({}, { threadId: "t" });

    expect(requests).toBeGreaterThan(promotesAt);
    expect([...holes]).toEqual([]);
    expect(execute).toHaveBeenCalledTimes(5 * lanes);
  },
);

test("a subgraph starts only once the task that computed its input is stored again", async () => {
  const store = new MemoryStore();
  const inner = new StateGraph({ text: Annotation<string>(), isStored: Annotation<boolean>() })
    .addNode("look", ({ text }) => ({ isStored: storedText(store).includes(text) }))
    .addEdge(START, "look")
    .compile({ name: "inner" });
  const graph = entrypoint({ name: "outer", checkpointer: new MemorySaver({ store }) }, async (_: unknown, ctx) => {
    const promote = snapshotStore(store);
    const text = await ctx.task("draw", () => "<drawn>");
    promote();
    return await inner.invoke({ text }, ctx);
  });

  expect(await graph.invoke({}, { threadId: "t" })).toMatchObject({ isStored: true });
});

test("a wide fan-out names each earlier write only a few times", async () => {
  const saver = new MemorySaver();
  let named = 0;
  const checkpointer = overrideMethods<Saver>(saver, {
    async putWrites(batch) {
      for (const { afterWrites = [] } of batch) named += afterWrites.length;
      await new Promise(setImmediate);
      return await saver.putWrites(batch);
    },
  });
  const graph = entrypoint({ name: "waves", checkpointer }, async (_: unknown, ctx) => {
    for (const wave of range(2)) await Promise.all(range(300).map(() => ctx.task("step", () => wave)));
  });

  await graph.invoke({}, { threadId: "t" });

  expect(named).toBeLessThan(10 * 600);
});
