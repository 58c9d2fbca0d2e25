import { expect, test, vi } from "vitest";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { type Ports, systemPorts } from "../../../../src/ports.ts";

const calls = 100;

function createGraph(saver: MemorySaver, ports: Ports = systemPorts) {
  return new StateGraph({
    log: Annotation<number[]>({ reducer: (all, more) => [...all, ...more], default: () => [] }),
  })
    .addNode("listen", () => new Promise<object>((resolve) => setImmediate(() => resolve({}))))
    .addEdge(START, "listen")
    .compile({ checkpointer: saver, ports });
}

const numbers = Array.from({ length: calls }, (_, index) => index);

test("calls that wait for one thread run in order and share their polls", async () => {
  const saver = new MemorySaver();
  const lists = vi.spyOn(saver, "listRuns");
  const graph = createGraph(saver);
  const results = await Promise.all(numbers.map((index) => graph.invoke({ log: [index] }, { threadId: "t" })));
  expect(results.at(-1)).toEqual({ log: numbers });
  // Polling separately would take thousands of queries.
  expect(lists.mock.calls.length).toBeLessThan(5 * calls);
});

test("a finished run wakes the next one without a timer or a store notification", async () => {
  const saver = Object.defineProperty(new MemorySaver(), "releases", { value: undefined });
  const graph = createGraph(saver, { ...systemPorts, timers: { after: () => () => {} } });
  const results = await Promise.all([0, 1, 2].map((index) => graph.invoke({ log: [index] }, { threadId: "t" })));
  expect(results.at(-1)).toEqual({ log: [0, 1, 2] });
});
