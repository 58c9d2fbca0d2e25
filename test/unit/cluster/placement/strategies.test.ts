import { expect, test } from "vitest";
import type { Placeable, WorkerView } from "../../../../src/cluster/placement/placement-input-types.ts";
import { preferLocalWorker, resolveStrategy, type Strategy } from "../../../../src/cluster/placement/strategies.ts";
import { findCandidates, unplaceableError } from "../../../../src/cluster/placement/worker-filters.ts";
import { replayable } from "../../../support/seed.ts";

const graph = { name: "g", version: "1" };
const store = { id: "s", kind: "postgres", zone: "", region: "", shared: true };

interface TestWorker extends WorkerView {
  permits: number;
  active: number;
}

function worker(workerId: string, slots = 1_000): TestWorker {
  const about = { name: "", region: "", labels: {}, packageVersion: "", heartbeatMs: 1_000 };
  const info = { ...about, workerId, slots, graphs: [graph], store };
  return { info, address: workerId, permits: slots, active: 0, draining: false, healthy: true, loopDelayMs: 0 };
}

const workers = (count: number, slots?: number) =>
  Array.from({ length: count }, (_, index) => worker(`w-${index}`, slots));
const runOn = (threadId: string): Placeable => ({ runId: `run of ${threadId}`, threadId, graph });

/** Chooses a worker in the same way as the coordinator. */
function place(strategy: Strategy, all: readonly WorkerView[], threadId: string): TestWorker {
  const { workers: candidates, eligible } = findCandidates(all, runOn(threadId));
  return strategy.choose(candidates, runOn(threadId), eligible) as TestWorker;
}

function placeAll(all: readonly WorkerView[], threads: readonly string[]): Map<string, string> {
  const strategy = resolveStrategy("consistent-hash");
  return new Map(threads.map((threadId) => [threadId, place(strategy, all, threadId).info.workerId]));
}

const threads = Array.from({ length: 2_000 }, (_, index) => `thread-${index}`);

test("consistent-hash: removing a worker moves only its threads", () => {
  const all = workers(20);
  const before = placeAll(all, threads);
  for (const removed of all) {
    const remaining = all.filter((candidate) => candidate !== removed);
    const moved = [...placeAll(remaining, threads)].filter(([threadId, home]) => home !== before.get(threadId));
    expect(moved.length).toBeGreaterThan(0);
    expect(moved.filter(([threadId]) => before.get(threadId) !== removed.info.workerId)).toEqual([]);
  }
});

test("consistent-hash: adding a worker moves a fair share of threads to it and no others", () => {
  const all = workers(20);
  const before = placeAll(all, threads);
  const moved = [...placeAll([...all, worker("new")], threads)].filter(
    ([threadId, home]) => before.get(threadId) !== home,
  );
  expect(new Set(moved.map(([, home]) => home))).toEqual(new Set(["new"]));
  expect(moved.length / threads.length).toBeGreaterThan(0.6 / 21);
  expect(moved.length / threads.length).toBeLessThan(1.5 / 21);
});

test("consistent-hash: placement does not depend on the order of workers", () => {
  const all = workers(50);
  expect(placeAll([...all].reverse(), threads)).toEqual(placeAll(all, threads));
});

test("consistent-hash: none of 1,000 workers exceeds 1.25 times the mean load under skew", () =>
  replayable((random) => {
    const all = workers(1_000);
    const strategy = resolveStrategy("consistent-hash");
    let overloads = 0;
    for (let placed = 1; placed <= 5_000; placed++) {
      // Half of the runs belong to 100 hot threads.
      const threadCount = random() < 0.5 ? 100 : 1_000_000;
      const chosen = place(strategy, all, `thread-${Math.floor(random() * threadCount)}`);
      chosen.active++;
      chosen.permits--;
      if (chosen.active > Math.ceil((1.25 * placed) / all.length)) overloads++;
    }
    expect(overloads).toBe(0);
  }));

test("consistent-hash: a thread uses the next worker only while its own is full", () => {
  const all = workers(10);
  const strategy = resolveStrategy("consistent-hash");
  const home = place(strategy, all, "t");
  home.permits = 0;
  const other = place(strategy, all, "t");
  expect(other).not.toBe(home);
  expect(place(strategy, all, "t")).toBe(other);
  home.permits = 1;
  expect(place(strategy, all, "t")).toBe(home);
});

test("consistent-hash: falls back to the least loaded worker when none under the load limit has permits", () => {
  const [full, busy, busier] = workers(3) as [TestWorker, TestWorker, TestWorker];
  full.permits = 0;
  busy.active = 50;
  busier.active = 60;
  expect(place(resolveStrategy("consistent-hash"), [full, busier, busy], "t")).toBe(busy);
});

test("least-loaded picks the worker with the most permits, and round-robin cycles through them", () => {
  const all = workers(3, 4);
  all[1]!.permits = 5;
  expect(place(resolveStrategy("least-loaded"), all, "t")).toBe(all[1]);
  const strategy = resolveStrategy("round-robin");
  const turns = Array.from({ length: 4 }, () => place(strategy, all, "t").info.workerId);
  expect(turns).toEqual(["w-0", "w-1", "w-2", "w-0"]);
});

test("a peer prefers its local worker while that has permits and a responsive event loop", () => {
  const strategy = preferLocalWorker("w-1", resolveStrategy("least-loaded"));
  const all = workers(3);
  const local = all[1]!;
  local.permits = 1;
  expect(place(strategy, all, "t")).toBe(local);
  expect(place(strategy, [all[0]!, { ...local, loopDelayMs: 500 }, all[2]!], "t")).toBe(all[0]);
  local.permits = 0;
  expect(place(strategy, all, "t")).toBe(all[0]);
});

test("a run that needs a patch waits for a worker that has it, and other runs use any", () => {
  const old = worker("old");
  const upgraded = { ...worker("new"), info: { ...worker("new").info, capabilities: ["patch:g:p"] } };
  const run: Placeable = { ...runOn("t"), capabilities: ["patch:g:p"] };
  expect(findCandidates([old, upgraded], runOn("t")).workers).toEqual([old, upgraded]);
  expect(findCandidates([old, upgraded], run).workers).toEqual([upgraded]);
  expect(findCandidates([old, { ...upgraded, permits: 0 }], run).failed?.name).toBe("permits");
  expect(unplaceableError([old], run)).toMatchObject({ code: "FailedPrecondition", details: { filter: "capability" } });
});
