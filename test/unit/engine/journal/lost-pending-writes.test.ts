/** P32: whenever a worker dies after a failover, the store has every result that a stored result was computed from. */
import { describe, expect, test, vi } from "vitest";
import { Annotation, Command, entrypoint, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { snapshotStore } from "../../../simulation/cluster/store-failovers.ts";
import { listFailures } from "../../../support/faults/failover-then-crash.ts";
import { generator, isLong } from "../../../support/seed.ts";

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
          finished.push(await ctx.task({ name: "step", id: name }, () => execute(name)));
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

describe.each([0, 70_000])("after a task result of %i bytes", (padding) => {
  const draw = () => ({ id: crypto.randomUUID(), text: "x".repeat(padding) });
  const inner = new StateGraph({ id: Annotation<string>() })
    .addNode("keep", () => ({}))
    .addEdge(START, "keep")
    .compile({ name: "inner" });

  test.each(["sync", "async"] as const)("a subgraph's input is the result that survives: %s", async (durability) => {
    const graph = entrypoint("outer", async (_: unknown, ctx) => {
      const { id } = await ctx.task("draw", draw);
      return (await inner.invoke({ id }, ctx)).id === id;
    });
    const failures = await listFailures(async (thread) => {
      const { values } = await thread.run(graph, "input", {}, { durability });
      expect(Object.values(values as object)).toEqual([true]);
    });
    expect(failures).toEqual([]);
  });

  test("an approval applies to the result that was shown", async () => {
    const graph = entrypoint("approving", async (_: unknown, ctx) => {
      const { id } = await ctx.task("draw", draw);
      ctx.interrupt(id);
      return id;
    });
    const failures = await listFailures(async (thread) => {
      const { question } = await thread.run(graph, "input", {});
      const { values } = await thread.run(graph, "resume", { kind: "one", value: "yes" });
      expect(Object.values(values as object)).toEqual([question]);
    });
    expect(failures).toEqual([]);
  });
});

test("no stored task lacks the answer that it was computed from", async () => {
  const store = new MemoryStore();
  const saver = new MemorySaver({ store });
  let promote = () => {};
  const checkpointer = overrideMethods<Saver>(saver, {
    putWrites(batch) {
      promote = snapshotStore(store);
      return saver.putWrites(batch);
    },
  });
  const graph = entrypoint({ name: "asking", checkpointer }, async (_: unknown, ctx) => {
    const answer = ctx.interrupt<string>("which?");
    promote();
    await ctx.task("measure", () => answer.length);
    return storedText(store);
  });

  await graph.invoke({}, { threadId: "t" });

  expect(await graph.invoke(new Command({ resume: "<answer>" }), { threadId: "t" })).toContain("<answer>");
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
