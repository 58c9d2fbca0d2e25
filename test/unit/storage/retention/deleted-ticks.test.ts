/** A tick's run ends and is deleted while its schedule is still due, because the submitting coordinator has stalled. */
import { describe, expect, test, vi } from "vitest";
import { MemorySaver, type Ports, type Saver } from "../../../../src/mod.ts";
import { scheduledRunId } from "../../../../src/run/api/normalize-scheduled-run.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { ThreadHistory } from "../../../../src/storage/retention/deletion/thread-history.ts";
import { ThreadExpiry } from "../../../../src/storage/retention/expiry/thread-expiry.ts";
import { expireUnscheduledMarkers } from "../../../../src/storage/retention/schedule-ticks/unscheduled-threads.ts";
import { deleteThread } from "../../../../src/storage/savers.ts";
import { snapshotStore } from "../../../simulation/cluster/store-failovers.ts";
import { stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

const dueMs = 60_000;
const runId = scheduledRunId("s", dueMs);
const deletions: Record<string, (saver: Saver, ports: Ports) => Promise<unknown>> = {
  thread: (saver, ports) => deleteThread(saver, runId, { ports }),
  "stored thread": (saver) => saver.deleteThread(runId),
  run: (saver, ports) => new ThreadHistory(saver, runId, ports).deleteRun(runId, expect.unreachable),
  "expired thread": (saver, ports) => new ThreadExpiry(saver, { ttlMs: 1, ports }).sweep(),
};

describe.each([{ atMs: dueMs }, { cron: "* * * * *" }])("the tick of %o", (timing) => {
  test.each([
    ["thread", "dies"],
    ["thread", "continues"],
    ["expired thread", "dies"],
    ["stored thread", "dies"],
    ["stored thread", "continues"],
    ["run", "dies"],
    ["run", "continues"],
  ])("runs once if its %s is deleted and the coordinator %s", async (deleted, fate) => {
    const onStep = vi.fn();
    const cluster = new TestCluster(stepsGraph(onStep));
    await cluster.addWorker("w0");
    const saver = new MemorySaver({ store: cluster.world.store });
    const { coordinator, proc } = cluster.addCoordinator();
    const stall = Promise.withResolvers<void>();
    vi.spyOn(coordinator, "start").mockImplementationOnce((request) =>
      coordinator.start(request).finally(() => stall.promise),
    );
    const schedule = { scheduleId: "s", ...timing, run: { graph: "steps" } };
    await cluster.settle(new RunsService(coordinator).putSchedule(schedule));
    await cluster.advance(dueMs + 5_000);
    const stepsPerRun = onStep.mock.calls.length;
    expect(stepsPerRun).toBeGreaterThan(0);

    await deletions[deleted]!(saver, proc.ports);
    // A sweep keeps the marker while the tick is due, however long the outage lasts.
    for (const days of [2, 4]) await expireUnscheduledMarkers(saver, days * 86_400_000);
    if (fate === "dies") proc.kill();
    else stall.resolve();
    const successor = new RunsService(cluster.addCoordinator().coordinator);
    // An application registers its cron schedules again when it restarts.
    if ("cron" in timing) await cluster.settle(successor.putSchedule(schedule));
    successor.startBackgroundJobs();
    await cluster.advance(30_000);
    // Expiry deletes the thread only once its schedule has advanced.
    if (deleted === "expired thread") await deletions[deleted]!(saver, proc.ports);
    expect([onStep.mock.calls.length, await saver.getRun(runId)]).toEqual([stepsPerRun, undefined]);

    // The next tick runs, and so does a one-off schedule that is created again.
    await cluster.settle(successor.putSchedule(schedule));
    await cluster.advance(35_000);
    expect(onStep).toHaveBeenCalledTimes(2 * stepsPerRun);
    for (const days of [6, 8]) await expireUnscheduledMarkers(saver, days * 86_400_000);
    expect(await saver.listDocuments({ prefix: "unscheduled/", limit: 9 })).toEqual([]);
  });

  test("runs once if a stalled admission arrives after the store has deleted another coordinator's run", async () => {
    const onStep = vi.fn();
    const cluster = new TestCluster(stepsGraph(onStep));
    await cluster.addWorker("w0");
    const saver = new MemorySaver({ store: cluster.world.store });
    const { coordinator } = cluster.addCoordinator();
    const stall = Promise.withResolvers<void>();
    vi.spyOn(coordinator, "start").mockImplementationOnce((request) =>
      stall.promise.then(() => coordinator.start(request)),
    );
    await cluster.settle(
      new RunsService(coordinator).putSchedule({ scheduleId: "s", ...timing, run: { graph: "steps" } }),
    );
    await cluster.advance(dueMs + 1_000);
    new RunsService(cluster.addCoordinator().coordinator).startBackgroundJobs();
    await cluster.advance(20_000);
    expect((await saver.getRun(runId))?.state.status).toBe("succeeded");

    await saver.deleteThread(runId);
    onStep.mockClear();
    stall.resolve();
    await cluster.advance(20_000);
    expect([onStep.mock.calls.length, await saver.getRun(runId)]).toEqual([0, undefined]);
  });

  test.each([1, 2])("runs if a failover loses its run just before write %i of its marker", async (nth) => {
    const cluster = new TestCluster(stepsGraph(() => {}));
    await cluster.addWorker("w0");
    const { store } = cluster.world;
    const saver = Object.assign(new MemorySaver({ store }), { shared: true });
    const { coordinator } = cluster.addCoordinator({ saver });
    const stall = Promise.withResolvers<void>();
    let rollBack = () => {};
    vi.spyOn(coordinator, "start").mockImplementationOnce((request) => {
      rollBack = snapshotStore(store);
      return coordinator.start(request).finally(() => stall.promise);
    });
    const put = saver.putDocument.bind(saver);
    let writes = 0;
    vi.spyOn(saver, "putDocument").mockImplementation((write) => {
      if (write.key.endsWith("-started") && ++writes === nth) rollBack();
      return put(write);
    });
    await cluster.settle(
      new RunsService(coordinator).putSchedule({ scheduleId: "s", ...timing, run: { graph: "steps" } }),
    );
    await cluster.advance(dueMs + 5_000);
    expect(await saver.getRun(runId)).toBeUndefined();

    stall.resolve();
    await cluster.advance(30_000);
    expect((await saver.getRun(runId))?.state.status).toBe("succeeded");
  });
});

test.each(["application", "recovery", "server"] as const)("markers expire in the role %s", async (role) => {
  const cluster = new TestCluster(stepsGraph(() => {}));
  await cluster.addWorker("w0");
  const saver = new MemorySaver({ store: cluster.world.store });
  const listMarkers = () => saver.listDocuments({ prefix: "unscheduled/", limit: 9 });
  const first = cluster.addCoordinator();
  const runs = new RunsService(first.coordinator);
  await cluster.settle(runs.putSchedule({ scheduleId: "s", atMs: dueMs, run: { graph: "steps" } }));
  await cluster.advance(dueMs + 5_000);
  expect(await listMarkers()).toContainEqual(expect.objectContaining({ key: expect.stringMatching(/-started$/) }));

  if (role !== "application") first.proc.kill();
  const { coordinator } = role === "application" ? first : cluster.addCoordinator();
  if (role !== "application") new RunsService(coordinator).startBackgroundJobs(role);
  const { clock } = coordinator.ports;
  const wallMs = clock.wallMs.bind(clock);
  vi.spyOn(clock, "wallMs").mockImplementation(() => wallMs() + 86_400_000);
  await cluster.advance(3_700_000);
  expect(await listMarkers()).toEqual([]);
});

test.each(["recovery", "server"] as const)("markers expire if each %s process lives for seconds", async (role) => {
  const cluster = new TestCluster(stepsGraph(() => {}));
  await cluster.addWorker("w0");
  const saver = new MemorySaver({ store: cluster.world.store });
  const listMarkers = async () =>
    (await saver.listDocuments({ prefix: "unscheduled/", limit: 9 })).filter(({ key }) => key.endsWith("-started"));
  /** Fires one tick in a new process, and returns whether that process searched for expired markers. */
  const fireAt = async (atMs: number) => {
    const { coordinator, proc } = cluster.addCoordinator();
    const { clock } = coordinator.ports;
    const wallMs = clock.wallMs.bind(clock);
    vi.spyOn(clock, "wallMs").mockImplementation(() => wallMs() + atMs);
    const list = vi.spyOn(coordinator.saver, "listDocuments");
    const runs = new RunsService(coordinator);
    runs.startBackgroundJobs(role);
    await cluster.settle(runs.putSchedule({ scheduleId: "s", atMs, run: { graph: "steps" } }));
    await cluster.advance(5_000);
    proc.kill();
    return list.mock.calls.some(([{ prefix }]) => prefix === "unscheduled/");
  };
  await fireAt(0);
  const old = await listMarkers();
  expect(old).toHaveLength(1);

  const laterMs = 2 * 86_400_000;
  expect([await fireAt(laterMs), await fireAt(laterMs + 60_000)]).toEqual([true, false]);
  expect(await listMarkers()).toHaveLength(2);
  expect(await listMarkers()).not.toContainEqual(old[0]);
});
