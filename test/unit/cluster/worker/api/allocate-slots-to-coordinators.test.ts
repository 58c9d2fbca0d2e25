import { expect, test } from "vitest";
import { CoordinatorCore } from "../../../../../src/cluster/coordinator/coordinator-core.ts";
import {
  allocatePermits,
  divideSlots,
  turnOf,
} from "../../../../../src/cluster/worker/api/allocate-slots-to-coordinators.ts";
import { Worker } from "../../../../../src/cluster/worker/worker.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import type { Dialer } from "../../../../../src/run/worker-protocol-types.ts";
import { MemoryStore } from "../../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";

test("divides free slots evenly and rotates the remainder", () => {
  for (let free = 0; free < 9; free++) {
    for (let turn = 0; turn < 9; turn++) {
      const parts = divideSlots(free, 4, turn);
      expect(parts.reduce((sum, part) => sum + part, 0)).toBe(free);
      expect(Math.max(...parts) - Math.min(...parts)).toBeLessThanOrEqual(1);
    }
  }
  for (let index = 0; index < 4; index++) expect(divideSlots(1, 4, turnOf(index, 4))[index]).toBe(1);
  expect(divideSlots(5, 0, 0)).toEqual([]);
});

test("rarely updates the permits of idle coordinators, and grants no slot twice", () => {
  let updates = 0;
  let before: readonly number[] = [];
  for (let free = 48; free >= 0; free--) {
    const parts = allocatePermits(free, [true, false, false], 0);
    expect(parts.reduce((sum, part) => sum + part, 0)).toBe(free);
    expect(parts[0]).toBeGreaterThanOrEqual(Math.floor(free / 3));
    updates += parts.filter((part, index) => index > 0 && part !== before[index]).length;
    before = parts;
  }
  // Each of the two idle coordinators sees 16, 8, 4, 2, 1 and 0.
  expect(updates).toBe(2 * 6);
  expect(allocatePermits(10, [false], 0)).toEqual([10]);
  expect(allocatePermits(48, [false, false, false], 0)).toEqual([16, 16, 16]);
  for (let index = 0; index < 4; index++) {
    for (const busy of [true, false]) expect(allocatePermits(1, Array(4).fill(busy), turnOf(index, 4))[index]).toBe(1);
  }
});

test("the last free slot goes to the coordinator that has a run for it, without waiting for a heartbeat", async () => {
  const graph = new StateGraph({ n: Annotation<number> })
    .addNode("double", ({ n }) => ({ n: n * 2 }))
    .addEdge(START, "double");
  const saver = new MemorySaver({ store: new MemoryStore() });
  // This exceeds the test timeout, so no heartbeat can help.
  const heartbeatMs = 600_000;
  const worker = new Worker({ graphs: [graph.plan({ name: "g" })], saver, ports: systemPorts, slots: 1, heartbeatMs });
  await worker.start();
  const { endpoint } = worker;
  const dialer: Dialer = {
    dial: () => ({
      describe: () => endpoint.describe(),
      link: (inbound, signal) => endpoint.link(inbound, signal),
      execute: (run, signal) => endpoint.execute(run, signal),
      close: async () => undefined,
    }),
  };
  const options = { saver, dialer, workers: ["w"], ports: systemPorts, heartbeatTimeoutMs: heartbeatMs * 2 };
  const coordinators = [new CoordinatorCore(options), new CoordinatorCore(options), new CoordinatorCore(options)];
  for (const coordinator of coordinators) await coordinator.connect();
  for (const [index, coordinator] of [...coordinators, ...coordinators].entries()) {
    const compiled = graph.compile({ name: "g", checkpointer: saver, cluster: { runner: () => coordinator } });
    expect(await compiled.invoke({ n: index }, { threadId: `t${index}` })).toEqual({ n: index * 2 });
  }
  for (const coordinator of coordinators) await coordinator.close();
  await worker.close();
});
