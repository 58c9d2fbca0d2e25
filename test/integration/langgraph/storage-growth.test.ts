// A list that grows by 1 KiB per step must take linear storage, not quadratic.
import { randomBytes } from "node:crypto";
import { Annotation, END, START, StateGraph } from "@langchain/langgraph";
import { describe, expect, it } from "vitest";
import { AgentmaticSaver } from "../../../adapters/langgraph/mod.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { StoredCommit } from "../../../src/storage/checkpoint/saver.ts";

const steps = 500;
const payload = steps * 1024;
const config = { configurable: { thread_id: "t" }, recursionLimit: steps + 10, durability: "sync" } as const;

const graph = (store: MemorySaver) =>
  new StateGraph(Annotation.Root({ log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) }))
    .addNode("grow", () => ({ log: [randomBytes(512).toString("hex")] }))
    .addEdge(START, "grow")
    .addConditionalEdges("grow", ({ log }) => (log.length < steps ? "grow" : END))
    .compile({ checkpointer: new AgentmaticSaver(store) });

async function* commits(store: MemorySaver): AsyncGenerator<StoredCommit> {
  for (let afterSeq = 0; ; ) {
    const page = await store.commits({ threadId: "lg/t", afterSeq, limit: 100 });
    yield* page;
    if (page.length < 100) return;
    afterSeq = page.at(-1)!.seq;
  }
}

const sum = (all: Iterable<Uint8Array>) => [...all].reduce((bytes, { length }) => bytes + length, 0);

describe("a growing list in a LangGraph.js graph", () => {
  it(`takes about twice its size in checkpoints and once in writes, over ${steps} steps`, {
    timeout: 60_000,
  }, async () => {
    const store = new MemorySaver();
    const { log } = await graph(store).invoke({ log: [] }, config);
    let [values, writes, bodies] = [0, 0, 0];
    let maxDeltas = 0;
    for await (const { checkpoint, writes: pendingWrites } of commits(store)) {
      values += sum(Object.values(checkpoint.values)) + sum(Object.values(checkpoint.changes ?? {}));
      writes += sum(pendingWrites.map(({ data }) => data));
      bodies += checkpoint.body.length;
      maxDeltas = Math.max(maxDeltas, ...Object.values(checkpoint.deltas ?? {}).map(({ length }) => length));
    }
    expect(values / payload).toBeLessThan(2.2);
    expect(writes / payload).toBeLessThan(1.3);
    expect(bodies / steps).toBeLessThan(1_024);
    expect(maxDeltas).toBeGreaterThan(100);
    // A new checkpointer has no cache, so this reads from the store.
    const state = await graph(store).getState(config);
    expect(state.values.log).toEqual(log);
    expect((state.parentConfig && (await graph(store).getState(state.parentConfig)))?.values.log).toEqual(
      log.slice(0, -1),
    );
  });
});
