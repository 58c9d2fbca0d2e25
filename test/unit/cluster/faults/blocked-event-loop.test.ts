/** A worker whose event loop is blocked by a CPU-bound node is busy, not dead (protocol rules P4, P5, P14). */
import { expect, test } from "vitest";
import type { CoordinatorEvent } from "../../../../src/cluster/coordinator/cluster-event-types.ts";
import type { CoordinatorCore } from "../../../../src/cluster/coordinator/coordinator-core.ts";
import type { Strategy } from "../../../../src/cluster/placement/strategies.ts";
import type { SimProcess } from "../../../simulation/cluster/simulated-cluster.ts";
import { stepsGraph, TestCluster } from "../test-cluster.ts";

/** Much longer than the test cluster's `heartbeatTimeoutMs`, `leaseMs` and `takeoverMs`. */
const blockedMs = 10_000;

/** The transport drops a connection, even one still in its handshake, after pings go unanswered for this long. */
const pingTimeoutMs = 2_500;

interface Setup {
  readonly cluster: TestCluster;
  readonly workers: readonly SimProcess[];
  readonly starts: string[];
  /** Resolves with the blocked process once it reaches step two. */
  readonly reached: Promise<SimProcess>;
}

/** Starts two workers, with a liveness signal by default. Step two blocks the event loop until the test resumes it. */
async function setUp({ hasLiveness = true } = {}): Promise<Setup> {
  const starts: string[] = [];
  const { promise: reached, resolve } = Promise.withResolvers<SimProcess>();
  const workers: SimProcess[] = [];
  const cluster = new TestCluster(
    stepsGraph(async (name, ctx) => {
      starts.push(`${ctx.runId} ${name} ${ctx.attempt}`);
      if (ctx.runId !== "r" || name !== "two" || ctx.attempt > 1) return;
      const owner = cluster.runState().owner;
      const proc = workers[ids.indexOf(owner ?? "")]!;
      proc.blockEventLoop();
      resolve(proc);
      await proc.whenRunning();
    }),
  );
  const ids: string[] = [];
  for (const address of ["a", "b"]) {
    const { worker, proc } = await cluster.addWorker(address);
    if (hasLiveness) worker.served = () => ({ pulsePort: 1 });
    ids.push(worker.id);
    workers.push(proc);
  }
  return { cluster, workers, starts, reached };
}

function recordEvents(coordinator: CoordinatorCore): CoordinatorEvent[] {
  const events: CoordinatorEvent[] = [];
  coordinator.observe((event) => void (event.type !== "worker-up" && events.push(event)));
  return events;
}

test.each([
  ["stays open", false],
  ["drops after ping timeouts", true],
])("a blocked worker keeps its run while the connection %s", async (_what, breaks) => {
  const { cluster, starts, reached } = await setUp();
  const { coordinator } = cluster.addCoordinator();
  const events = recordEvents(coordinator);
  const handle = await cluster.settle(coordinator.start(cluster.request()));
  const proc = await cluster.settle(reached);
  for (let spentMs = 0; spentMs < blockedMs; spentMs += pingTimeoutMs) {
    await cluster.advance(pingTimeoutMs);
    if (breaks) cluster.cutLinks();
  }
  expect(events).toEqual([]);
  const blocked = coordinator.workers().filter(({ loopDelayMs }) => loopDelayMs > blockedMs / 2);
  expect(blocked.map(({ permits }) => permits)).toEqual([0]);

  proc.resume();
  expect(await cluster.settle(handle.end)).toMatchObject({ status: "succeeded" });
  expect(starts).toEqual(["r one 1", "r two 1", "r three 1"]);
  expect(cluster.runState()).toMatchObject({ attempt: 1, poison: 0 });
  expect(events).toEqual([]);
});

test.each([
  ["stays open", false],
  ["drops", true],
])(
  "runs that a blocked worker has not started move to another worker and execute once when the connection %s",
  async (_what, breaks) => {
    const { cluster, starts, reached } = await setUp();
    const mostActive: Strategy = {
      name: "most-active",
      choose: (workers) => workers.toSorted((a, b) => b.active - a.active)[0]!,
    };
    const { coordinator } = cluster.addCoordinator({ strategy: mostActive });
    await cluster.settle(coordinator.start(cluster.request()));
    const proc = await cluster.settle(reached);
    const others = ["x", "y"].map((runId) => coordinator.start(cluster.request({ runId, threadId: runId })));
    const handles = await cluster.settle(Promise.all(others));
    for (const { end } of handles)
      expect(await cluster.settle(end, blockedMs / 2)).toMatchObject({ status: "succeeded" });
    if (breaks) cluster.cutLinks();
    proc.resume();
    await cluster.advance(5_000);
    expect(coordinator.workers().map(({ active }) => active)).toEqual([0, 0]);
    expect(starts.filter((start) => start.startsWith("x")).map((start) => start.split(" ")[1])).toEqual([
      "one",
      "two",
      "three",
    ]);
  },
);

test.each([1_500, 20_000])(
  "after a takeover, the new coordinator honors the lease of a blocked but live worker (heartbeatTimeoutMs %i)",
  async (heartbeatTimeoutMs) => {
    const { cluster, starts, reached } = await setUp();
    const first = cluster.addCoordinator();
    await cluster.settle(first.coordinator.start(cluster.request()));
    const second = cluster.addCoordinator({ heartbeatTimeoutMs });
    await cluster.settle(second.coordinator.connect());
    const events = recordEvents(second.coordinator);
    const proc = await cluster.settle(reached);
    first.proc.kill();
    await cluster.advance(pingTimeoutMs);
    cluster.cutLinks();
    await cluster.advance(blockedMs);
    proc.resume();
    expect(await cluster.until(() => cluster.runState().status === "succeeded")).toBe(true);
    expect(starts).toEqual(["r one 1", "r two 1", "r three 1"]);
    expect(events).toEqual([]);
  },
);

test.each([
  ["is killed", true, (proc: SimProcess) => proc.kill()],
  ["freezes along with its liveness signal", true, (proc: SimProcess) => proc.pause()],
  ["has no liveness signal", false, () => {}],
])("hands off the runs of a blocked worker that %s", async (_what, hasLiveness, injectFault) => {
  const { cluster, reached } = await setUp({ hasLiveness });
  const { coordinator } = cluster.addCoordinator();
  const events = recordEvents(coordinator);
  const handle = await cluster.settle(coordinator.start(cluster.request()));
  const proc = await cluster.settle(reached);
  if (hasLiveness) await cluster.advance(3_000);
  expect(events).toEqual([]);
  injectFault(proc);
  if (!proc.alive) cluster.cutLinks();
  else if (hasLiveness) proc.blockedSinceMs = undefined;
  expect(await cluster.settle(handle.end, 3_000)).toMatchObject({ status: "succeeded" });
  expect(cluster.runState()).toMatchObject({ attempt: 2 });
  expect(events.filter(({ type }) => type === "handoff")).toHaveLength(1);
});

/** Starts a run whose worker stops responding. The transport drops each connection after `pingTimeoutMs`. */
async function startUnresponsiveWorker(heartbeatTimeoutMs: number, hasLiveness: boolean) {
  const { cluster, starts, reached } = await setUp({ hasLiveness });
  const app = cluster.addCoordinator({ heartbeatTimeoutMs });
  const events = recordEvents(app.coordinator);
  const handle = await cluster.settle(app.coordinator.start(cluster.request()));
  const proc = await cluster.settle(reached);
  const fromMs = cluster.sim.nowMs;
  /** Returns the time until the worker is declared down, or undefined if that takes longer than `limitMs`. */
  const downAfterMs = async (limitMs: number) => {
    while (cluster.sim.nowMs - fromMs < limitMs) {
      if (await cluster.until(() => events.length > 0, pingTimeoutMs)) return cluster.sim.nowMs - fromMs;
      cluster.cutLinks();
    }
    return undefined;
  };
  return { cluster, starts, app, events, handle, proc, downAfterMs };
}

test.each([1_500, 3_000, 4_000, 20_000])(
  "declares a worker down after a heartbeatTimeoutMs of %i, regardless of reconnects",
  async (heartbeatTimeoutMs) => {
    const { cluster, events, handle, downAfterMs } = await startUnresponsiveWorker(heartbeatTimeoutMs, false);
    const afterMs = await downAfterMs(2 * heartbeatTimeoutMs);
    // The last heartbeat may be up to 500 ms old.
    expect(afterMs).toBeGreaterThanOrEqual(heartbeatTimeoutMs - 500);
    expect(afterMs).toBeLessThan(1.5 * heartbeatTimeoutMs);
    expect(events[0]).toMatchObject({ type: "worker-down", reason: "silent" });
    expect(await cluster.settle(handle.end)).toMatchObject({ status: "succeeded" });
  },
);

test.each([
  ["beyond the timeout with a liveness signal", true, 60_000],
  ["within the timeout without a liveness signal", false, 15_000],
])("with a long heartbeatTimeoutMs, a blocked worker keeps its run %s", async (_what, hasLiveness, forMs) => {
  const { cluster, starts, handle, proc, downAfterMs } = await startUnresponsiveWorker(20_000, hasLiveness);
  expect(await downAfterMs(forMs)).toBeUndefined();
  proc.resume();
  expect(await cluster.settle(handle.end)).toMatchObject({ status: "succeeded" });
  expect(starts).toEqual(["r one 1", "r two 1", "r three 1"]);
});

test("measures the heartbeat timeout from the last liveness signal", async () => {
  const { proc, downAfterMs } = await startUnresponsiveWorker(20_000, true);
  expect(await downAfterMs(10_000)).toBeUndefined();
  proc.blockedSinceMs = undefined;
  const afterMs = await downAfterMs(60_000);
  expect(afterMs).toBeGreaterThan(29_000);
  expect(afterMs).toBeLessThan(32_000);
});

test("gives a connection made just before the heartbeat timeout half of that timeout to respond", async () => {
  const { downAfterMs } = await startUnresponsiveWorker(3_200, false);
  expect(await downAfterMs(10_000)).toBeGreaterThanOrEqual(pingTimeoutMs + 1_600);
});

test("does not count a coordinator pause between connections toward the heartbeat timeout", async () => {
  const { cluster, app, events, downAfterMs } = await startUnresponsiveWorker(20_000, false);
  await downAfterMs(2 * pingTimeoutMs);
  await cluster.advance(40);
  app.proc.pause();
  await cluster.advance(30_000);
  app.proc.resume();
  expect(await cluster.until(() => events.length > 0, 14_000)).toBe(false);
});

test("gives each reconnect to a down worker the full heartbeat timeout", async () => {
  const { cluster, app, downAfterMs } = await startUnresponsiveWorker(3_000, false);
  await downAfterMs(10_000);
  const before = new Set(cluster.world.links);
  const newLinks = new Set<unknown>();
  await cluster.until(() => {
    for (const link of cluster.world.links) if (!before.has(link)) newLinks.add(link);
    return false;
  }, 6_000);
  expect(newLinks.size).toBe(2);
  await cluster.settle(app.coordinator.close());
});

test("detects a dead worker immediately despite a long heartbeatTimeoutMs", async () => {
  const { cluster, events, proc, downAfterMs } = await startUnresponsiveWorker(60_000, false);
  expect(await downAfterMs(10_000)).toBeUndefined();
  await cluster.advance(pingTimeoutMs);
  proc.kill();
  cluster.cutLinks();
  await cluster.until(() => events.length > 0, 500);
  expect(events[0]).toMatchObject({ type: "worker-down", reason: "lost" });
});

test("does not count a coordinator pause that drops the connection toward the heartbeat timeout", async () => {
  const { cluster, app, events } = await startUnresponsiveWorker(3_000, false);
  app.proc.pause();
  cluster.cutLinks();
  await cluster.advance(10_000);
  app.proc.resume();
  expect(await cluster.until(() => events.length > 0, 2_900)).toBe(false);
  expect(await cluster.until(() => events.length > 0, 500)).toBe(true);
});
