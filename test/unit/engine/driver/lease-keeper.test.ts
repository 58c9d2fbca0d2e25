import { expect, test } from "vitest";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";

test("leaves no timer that keeps the process alive after the last run", async () => {
  const waiting = new Map<() => void, number>();
  const timers = {
    after(delayMs: number, run: () => void) {
      waiting.set(run, delayMs);
      return () => void waiting.delete(run);
    },
  };
  const fireImmediateTimers = () => {
    for (const [run, delayMs] of waiting) if (delayMs === 0 && waiting.delete(run)) run();
  };
  const release = Promise.withResolvers<void>();
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("wait", async ({ n }) => {
      if (n === 1) await release.promise;
      return { n: n + 1 };
    })
    .addEdge(START, "wait")
    .compile({ checkpointer: new MemorySaver(), ports: { ...systemPorts, timers } });
  const slow = graph.invoke({ n: 1 }, { threadId: "slow" });
  await graph.invoke({ n: 0 }, { threadId: "fast" });
  fireImmediateTimers();
  expect(waiting.size).toBe(1);
  release.resolve();
  await slow;
  fireImmediateTimers();
  expect(waiting.size).toBe(0);
  await graph.invoke({ n: 0 }, { threadId: "again" });
  fireImmediateTimers();
  expect(waiting.size).toBe(0);
});
