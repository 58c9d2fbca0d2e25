import { expect, test } from "vitest";
import { Annotation, END, type Ports, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";

// Sets up a graph that loops `steps` times and advances a fake clock by `stepMs` per step.
function setUpLoop(steps: number, stepMs: number) {
  const counts = { clockReads: 0, yields: 0 };
  let nowMs = 0;
  const clock = {
    ...systemPorts.clock,
    monotonicMs() {
      counts.clockReads++;
      return nowMs;
    },
  };
  const timers: Ports["timers"] = {
    after(delayMs, run) {
      counts.yields++;
      return systemPorts.timers.after(delayMs, run);
    },
  };
  const graph = new StateGraph(Annotation.Root({ count: Annotation<number>() }))
    .addNode("step", async ({ count }) => {
      nowMs += stepMs;
      return { count: count + 1 };
    })
    .addEdge(START, "step")
    .addConditionalEdges("step", ({ count }) => (count < steps ? "step" : END))
    .compile({ ports: { ...systemPorts, clock, timers } });
  return { seen: counts, run: () => graph.invoke({ count: 0 }, { maxSteps: steps }) };
}

test("a long run yields to the event loop periodically", async () => {
  const { seen: counts, run } = setUpLoop(320, 1);
  let others = 0;
  const other = setInterval(() => others++, 0);
  await run();
  clearInterval(other);
  // The run takes 320 ms and yields at most once per 20 ms.
  expect(counts.yields).toBeGreaterThan(1);
  expect(counts.yields).toBeLessThanOrEqual(320 / 20);
  expect(others).toBeGreaterThan(0);
});

test("a run of fast steps does not yield", async () => {
  const { seen: counts, run } = setUpLoop(320, 0.05);
  await run();
  expect(counts.yields).toBe(0);
});

test("a short run does not read the clock", async () => {
  const { seen: counts, run } = setUpLoop(20, 1);
  await run();
  expect(counts.clockReads).toBe(0);
});
