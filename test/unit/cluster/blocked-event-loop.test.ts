/** A worker whose event loop is blocked by a CPU-bound node is busy, not dead (protocol rules P4, P5, P14). */
import { expect, test } from "vitest";
import type { CoordinatorCore } from "../../../src/coordinator/coordinator-core.ts";
import type { CoordinatorEvent } from "../../../src/coordinator/events/coordinator-event.ts";
import type { Strategy } from "../../../src/placement/strategies.ts";
import type { SimProcess } from "../../simulation/cluster/simulated-cluster.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

/** Much longer than the test cluster's `silentMs`, `leaseMs` and `takeoverMs`. */
const heldMs = 10_000;

/** The transport drops a connection, even one still in its handshake, after pings go unanswered for this long. */
const pingsMs = 2_500;

interface Scene {
  readonly stage: TestCluster;
  readonly workers: readonly SimProcess[];
  readonly starts: string[];
  /** Resolves with the blocked process once it reaches step two. */
  readonly reached: Promise<SimProcess>;
}

/** Starts two workers, with a liveness signal by default. Step two blocks the event loop until the test resumes it. */
async function scene({ pulse = true } = {}): Promise<Scene> {
  const starts: string[] = [];
  const { promise: reached, resolve } = Promise.withResolvers<SimProcess>();
  const workers: SimProcess[] = [];
  const stage = new TestCluster(
    stepsGraph(async (name, ctx) => {
      starts.push(`${ctx.runId} ${name} ${ctx.attempt}`);
      if (ctx.runId !== "r" || name !== "two" || ctx.attempt > 1) return;
      const owner = stage.record().owner;
      const proc = workers[ids.indexOf(owner ?? "")]!;
      proc.hold();
      resolve(proc);
      await proc.turn();
    }),
  );
  const ids: string[] = [];
  for (const address of ["a", "b"]) {
    const { worker, proc } = await stage.worker(address);
    if (pulse) worker.served = () => ({ pulsePort: 1 });
    ids.push(worker.id);
    workers.push(proc);
  }
  return { stage, workers, starts, reached };
}

function watch(coordinator: CoordinatorCore): CoordinatorEvent[] {
  const events: CoordinatorEvent[] = [];
  coordinator.observe((event) => void (event.type !== "worker-up" && events.push(event)));
  return events;
}

test.each([
  ["stays", false],
  ["drops after ping timeouts", true],
])("a blocked worker keeps its run while the connection %s", async (_what, breaks) => {
  const { stage, starts, reached } = await scene();
  const { coordinator } = stage.lead();
  const events = watch(coordinator);
  const handle = await stage.do(coordinator.start(stage.request()));
  const proc = await stage.do(reached);
  for (let spentMs = 0; spentMs < heldMs; spentMs += pingsMs) {
    await stage.until(() => false, pingsMs);
    if (breaks) stage.cut();
  }
  expect(events).toEqual([]);
  const held = coordinator.workers().filter(({ loopDelayMs }) => loopDelayMs > heldMs / 2);
  expect(held.map(({ permits }) => permits)).toEqual([0]);

  proc.resume();
  expect(await stage.do(handle.end)).toMatchObject({ status: "succeeded" });
  expect(starts).toEqual(["r one 1", "r two 1", "r three 1"]);
  expect(stage.record()).toMatchObject({ attempt: 1, poison: 0 });
  expect(events).toEqual([]);
});

test.each([
  ["stays", false],
  ["breaks", true],
])(
  "runs that a blocked worker has not started move to another worker and execute once when the connection %s",
  async (_what, breaks) => {
    const { stage, starts, reached } = await scene();
    const mostActive: Strategy = {
      name: "most-active",
      choose: (workers) => workers.toSorted((a, b) => b.active - a.active)[0]!,
    };
    const { coordinator } = stage.lead({ strategy: mostActive });
    await stage.do(coordinator.start(stage.request()));
    const proc = await stage.do(reached);
    const others = ["x", "y"].map((runId) => coordinator.start(stage.request({ runId, threadId: runId })));
    const handles = await stage.do(Promise.all(others));
    for (const { end } of handles) expect(await stage.do(end, heldMs / 2)).toMatchObject({ status: "succeeded" });
    if (breaks) stage.cut();
    proc.resume();
    await stage.until(() => false, 5_000);
    expect(coordinator.workers().map(({ active }) => active)).toEqual([0, 0]);
    expect(starts.filter((start) => start.startsWith("x")).map((start) => start.split(" ")[1])).toEqual([
      "one",
      "two",
      "three",
    ]);
  },
);

test.each([1_500, 20_000])(
  "after a takeover, the new coordinator honors the lease of a blocked but live worker (silentMs %i)",
  async (silentMs) => {
    const { stage, starts, reached } = await scene();
    const first = stage.lead();
    await stage.do(first.coordinator.start(stage.request()));
    const second = stage.lead({ silentMs });
    await stage.do(second.coordinator.connect());
    const events = watch(second.coordinator);
    const proc = await stage.do(reached);
    first.proc.kill();
    await stage.until(() => false, pingsMs);
    stage.cut();
    await stage.until(() => false, heldMs);
    proc.resume();
    expect(await stage.until(() => stage.record().status === "succeeded")).toBe(true);
    expect(starts).toEqual(["r one 1", "r two 1", "r three 1"]);
    expect(events).toEqual([]);
  },
);

test.each([
  ["is killed", true, (proc: SimProcess) => proc.kill()],
  ["freezes along with its liveness signal", true, (proc: SimProcess) => proc.pause()],
  ["has no liveness signal", false, () => {}],
])("hands off the runs of a blocked worker that %s", async (_what, pulse, strike) => {
  const { stage, reached } = await scene({ pulse });
  const { coordinator } = stage.lead();
  const events = watch(coordinator);
  const handle = await stage.do(coordinator.start(stage.request()));
  const proc = await stage.do(reached);
  if (pulse) await stage.until(() => false, 3_000);
  expect(events).toEqual([]);
  strike(proc);
  if (!proc.alive) stage.cut();
  else if (pulse) proc.heldSinceMs = undefined;
  expect(await stage.do(handle.end, 3_000)).toMatchObject({ status: "succeeded" });
  expect(stage.record()).toMatchObject({ attempt: 2 });
  expect(events.filter(({ type }) => type === "handoff")).toHaveLength(1);
});

/** Starts a run whose worker stops responding. The transport drops each connection after `pingTimeoutMs`. */
async function unanswered(silentMs: number, pulse: boolean) {
  const { stage, starts, reached } = await scene({ pulse });
  const lead = stage.lead({ silentMs });
  const events = watch(lead.coordinator);
  const handle = await stage.do(lead.coordinator.start(stage.request()));
  const proc = await stage.do(reached);
  const fromMs = stage.sim.nowMs;
  /** Returns the time until the worker is declared down, or undefined if that takes longer than `limitMs`. */
  const downAfterMs = async (limitMs: number) => {
    while (stage.sim.nowMs - fromMs < limitMs) {
      if (await stage.until(() => events.length > 0, pingsMs)) return stage.sim.nowMs - fromMs;
      stage.cut();
    }
    return undefined;
  };
  return { stage, starts, lead, events, handle, proc, downAfterMs };
}

test.each([1_500, 3_000, 4_000, 20_000])(
  "declares a worker down after a silentMs of %i, regardless of reconnects",
  async (silentMs) => {
    const { stage, events, handle, downAfterMs } = await unanswered(silentMs, false);
    const afterMs = await downAfterMs(2 * silentMs);
    // The last heartbeat may be up to 500 ms old.
    expect(afterMs).toBeGreaterThanOrEqual(silentMs - 500);
    expect(afterMs).toBeLessThan(1.5 * silentMs);
    expect(events[0]).toMatchObject({ type: "worker-down", reason: "silent" });
    expect(await stage.do(handle.end)).toMatchObject({ status: "succeeded" });
  },
);

test.each([
  ["beyond the timeout with a liveness signal", true, 60_000],
  ["within the timeout without a liveness signal", false, 15_000],
])("with a long silentMs, a blocked worker keeps its run %s", async (_what, pulse, forMs) => {
  const { stage, starts, handle, proc, downAfterMs } = await unanswered(20_000, pulse);
  expect(await downAfterMs(forMs)).toBeUndefined();
  proc.resume();
  expect(await stage.do(handle.end)).toMatchObject({ status: "succeeded" });
  expect(starts).toEqual(["r one 1", "r two 1", "r three 1"]);
});

test("measures the heartbeat timeout from the last liveness signal", async () => {
  const { proc, downAfterMs } = await unanswered(20_000, true);
  expect(await downAfterMs(10_000)).toBeUndefined();
  proc.heldSinceMs = undefined;
  const afterMs = await downAfterMs(60_000);
  expect(afterMs).toBeGreaterThan(29_000);
  expect(afterMs).toBeLessThan(32_000);
});

test("gives a connection made just before the heartbeat timeout half of that timeout to respond", async () => {
  const { downAfterMs } = await unanswered(3_200, false);
  expect(await downAfterMs(10_000)).toBeGreaterThanOrEqual(pingsMs + 1_600);
});

test("does not count a coordinator pause between connections toward the heartbeat timeout", async () => {
  const { stage, lead, events, downAfterMs } = await unanswered(20_000, false);
  await downAfterMs(2 * pingsMs);
  await stage.until(() => false, 40);
  lead.proc.pause();
  await stage.until(() => false, 30_000);
  lead.proc.resume();
  expect(await stage.until(() => events.length > 0, 14_000)).toBe(false);
});

test("gives each reconnect to a down worker the full heartbeat timeout", async () => {
  const { stage, lead, downAfterMs } = await unanswered(3_000, false);
  await downAfterMs(10_000);
  const before = new Set(stage.world.links);
  const tries = new Set<unknown>();
  await stage.until(() => {
    for (const link of stage.world.links) if (!before.has(link)) tries.add(link);
    return false;
  }, 6_000);
  expect(tries.size).toBe(2);
  await stage.do(lead.coordinator.close());
});

test("detects a dead worker immediately despite a long silentMs", async () => {
  const { stage, events, proc, downAfterMs } = await unanswered(60_000, false);
  expect(await downAfterMs(10_000)).toBeUndefined();
  await stage.until(() => false, pingsMs);
  proc.kill();
  stage.cut();
  await stage.until(() => events.length > 0, 500);
  expect(events[0]).toMatchObject({ type: "worker-down", reason: "lost" });
});

test("does not count a coordinator pause that drops the connection toward the heartbeat timeout", async () => {
  const { stage, lead, events } = await unanswered(3_000, false);
  lead.proc.pause();
  stage.cut();
  await stage.until(() => false, 10_000);
  lead.proc.resume();
  expect(await stage.until(() => events.length > 0, 2_900)).toBe(false);
  expect(await stage.until(() => events.length > 0, 500)).toBe(true);
});
