import { expect, test } from "vitest";
import type { Placeable, WorkerView } from "../../../../src/cluster/placement/placement-input-types.ts";
import { leastLoaded } from "../../../../src/cluster/placement/strategies.ts";
import { allocatePermits } from "../../../../src/cluster/worker/api/allocate-slots-to-coordinators.ts";

const [workerCount, coordinatorCount, runCount] = [20, 4, 800];

test.each([
  [64, 100],
  [100, 100],
  [1_000, 100],
  [100, 10],
])("4 coordinators use 20 workers of %i slots evenly, with %i runs at a time", (slots, concurrency) => {
  const strategies = Array.from({ length: coordinatorCount }, leastLoaded);
  const totals = Array<number>(workerCount).fill(0);
  const running: { worker: number; coordinator: number; endMs: number }[] = [];
  const view = (worker: number, coordinator: number) => {
    const runs = running.filter((run) => run.worker === worker);
    const active = strategies.map((_, owner) => runs.filter((run) => run.coordinator === owner).length);
    const permits = allocatePermits(slots - runs.length, active.map(Boolean), 0)[coordinator];
    return { info: { workerId: `w${worker}`, slots }, permits, active: active[coordinator] } as WorkerView;
  };
  for (let n = 0; n < runCount; n++) {
    const nowMs = running.length < concurrency ? 0 : running.sort((a, b) => b.endMs - a.endMs).pop()!.endMs;
    const coordinator = n % coordinatorCount;
    const views = totals.map((_, worker) => view(worker, coordinator));
    const worker = views.indexOf(strategies[coordinator]!.choose(views, {} as Placeable, views));
    running.push({ worker, coordinator, endMs: nowMs + 200 + (n % 7) * 100 });
    totals[worker]!++;
  }
  expect(Math.min(...totals)).toBeGreaterThanOrEqual((0.7 * runCount) / workerCount);
  expect(Math.max(...totals)).toBeLessThanOrEqual((1.3 * runCount) / workerCount);
});
