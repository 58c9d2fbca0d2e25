/** A deletion or erasure completes after a tick has read its schedule and before its run is stored. */

import { describe, expect, test, vi } from "vitest";
import { MemorySaver, type Saver } from "../../../../src/mod.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { hasRunsOrState } from "../../../../src/storage/checkpoint/read/has-runs-or-state.ts";
import { expireUnscheduledMarkers } from "../../../../src/storage/retention/schedule-ticks/unscheduled-threads.ts";
import { deleteThread, encrypted, erase, KeyRing } from "../../../../src/storage/savers.ts";
import { portsAt, seedRun } from "../../../support/data-api.ts";
import { stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

type Action = (saver: Saver, runs: RunsApi) => Promise<unknown>;

/** The cluster's virtual clock starts at 0. */
const ports = portsAt(() => 0);
const deleteT: Action = (saver) => deleteThread(saver, "t");
const eraseMia: Action = (saver) => erase(saver, { user: "mia" }, { ports });
const deleteSchedule: Action = (_, runs) => runs.deleteSchedule("s");
const both =
  (first: Action, second: Action): Action =>
  (saver, runs) =>
    first(saver, runs).then(() => second(saver, runs));
const schedule = (threadId?: string, region = "") => ({
  scheduleId: "s",
  atMs: 0,
  run: {
    graph: "steps",
    context: { user: "mia", ...(region && { residency: { regions: [region] } }) },
    ...(threadId && { threadId }),
  },
});

/** After `meanwhile`, the coordinator is killed at its store call number `crashPoint`, and another takes over. */
async function tick(meanwhile: Action, threadId?: string, crashPoint = Number.POSITIVE_INFINITY, region = "") {
  const onStep = vi.fn();
  const cluster = new TestCluster(stepsGraph(onStep));
  cluster.world.open = () => new MemorySaver({ store: cluster.world.store, region });
  await cluster.addWorker("w0", { region });
  const saver = cluster.world.open();
  const { coordinator, proc } = cluster.addCoordinator({ region });
  const runs = new RunsService(coordinator).api;
  const calls: string[] = [];
  const submitted = Promise.withResolvers<string>();
  vi.spyOn(coordinator, "start").mockImplementationOnce(async (request) => {
    await meanwhile(saver, runs).catch(submitted.reject);
    cluster.world.onCall = (caller, name) => {
      if (caller === proc && calls.push(name) === crashPoint) proc.kill();
    };
    submitted.resolve(request.threadId);
    return await coordinator.start(request);
  });
  void runs.putSchedule(schedule(threadId, region));
  const tickThreadId = await cluster.settle(submitted.promise);
  await cluster.advance(1_000);
  if (!proc.alive) {
    void cluster.addCoordinator({ region }).coordinator.connect();
    await cluster.advance(15_000);
  }
  const outcome = { steps: onStep.mock.calls.length, hasThread: await hasRunsOrState(saver, tickThreadId) };
  return { cluster, saver, runs, calls, outcome };
}

/** Fails the store call number `crashPoint` and all later ones. */
function crashAt(saver: Saver, crashPoint: number): Saver {
  let calls = 0;
  return new Proxy(saver, {
    get(target, name) {
      const value: unknown = Reflect.get(target, name, target);
      if (typeof value !== "function") return value;
      return (...args: unknown[]) =>
        ++calls >= crashPoint ? Promise.reject(new Error("crash")) : value.apply(target, args);
    },
  });
}

const gone = { steps: 0, hasThread: false };

describe.each([
  ["a deleted thread", deleteT, "t"],
  ["an erased person's run", eraseMia, undefined],
])("a tick does not bring back %s", (_, remove, threadId) => {
  test("if its coordinator is killed at any store call", async () => {
    const { calls, outcome } = await tick(remove, threadId);
    expect(outcome).toEqual(gone);
    expect(calls).toContain("deleteThread");
    for (let crashPoint = 1; crashPoint <= calls.indexOf("deleteThread") + 2; crashPoint++)
      expect((await tick(remove, threadId, crashPoint)).outcome, `call ${crashPoint}`).toEqual(gone);
  });

  test("if the deletion is repeated after a crash at any store call", async () => {
    for (let crashPoint = 1, hasCrashed = true; hasCrashed; crashPoint++) {
      const crash: Action = async (saver, runs) => {
        hasCrashed = await remove(crashAt(saver, crashPoint), runs).then(
          () => false,
          () => true,
        );
      };
      expect((await tick(both(crash, remove), threadId)).outcome, `call ${crashPoint}`).toEqual(gone);
    }
  });

  test("if its schedule was deleted first", async () => {
    expect((await tick(both(deleteSchedule, remove), threadId)).outcome).toEqual(gone);
  });

  test("but the same schedule runs if it is created again, and the markers expire", async () => {
    const { cluster, saver, runs } = await tick(remove, threadId);
    await cluster.settle(runs.putSchedule(schedule(threadId)));
    await cluster.advance(1_000);
    expect(await saver.listRuns({ limit: 2 })).toMatchObject([{ state: { status: "succeeded" } }]);
    await expireUnscheduledMarkers(saver, Date.now() + 2 * 86_400_000);
    expect(await saver.listDocuments({ prefix: "unscheduled/", limit: 1 })).toEqual([]);
  });
});

test.each([deleteT, eraseMia])("other work on the thread is kept, without the tick (%#)", async (remove) => {
  const reuse: Action = (saver) => seedRun(saver, { runId: "new", threadId: "t", atMs: 0 });
  const { saver, outcome } = await tick(both(remove, reuse), "t");
  expect(outcome.steps).toBe(0);
  expect(await saver.listRuns({ limit: 2 })).toMatchObject([{ spec: { runId: "new" } }]);
});

test("a tick beside other work is deleted although its coordinator dies after cancelling it", async () => {
  const meanwhile = both(eraseMia, (saver) => seedRun(saver, { runId: "new", threadId: "t", atMs: 0 }));
  const { calls } = await tick(meanwhile, "t");
  const { cluster, saver } = await tick(meanwhile, "t", calls.indexOf("updateRun") + 1);
  expect(await saver.listRuns({ limit: 2 })).toHaveLength(2);
  const { coordinator } = cluster.addCoordinator();
  new RunsService(coordinator).startTimers();
  await cluster.settle(coordinator.connect());
  await cluster.advance(60_000);
  expect(await saver.listRuns({ limit: 2 })).toMatchObject([{ spec: { runId: "new" } }]);
});

test("an erased person's tick leaves no audit record if its coordinator dies after deleting the run", async () => {
  const meanwhile = both(eraseMia, (saver) => seedRun(saver, { runId: "new", threadId: "t", atMs: 0 }));
  const { calls } = await tick(meanwhile, "t", undefined, "eu-west-1");
  const { saver } = await tick(meanwhile, "t", calls.indexOf("deleteRun") + 1, "eu-west-1");
  expect(await saver.listDocuments({ prefix: "evidence/", limit: 1 })).toEqual([]);
});

test("the audit record of an erased person's tick expires if its coordinator dies before storing the run", async () => {
  const meanwhile = both(eraseMia, (saver) => seedRun(saver, { runId: "new", threadId: "t", atMs: 0 }));
  const { calls } = await tick(meanwhile, "t", undefined, "eu-west-1");
  const { saver } = await tick(meanwhile, "t", calls.indexOf("admit"), "eu-west-1");
  const listRecords = () => saver.listDocuments({ prefix: "evidence/", limit: 2 });
  expect(await listRecords()).toHaveLength(1);
  await expireUnscheduledMarkers(saver, Date.now() + 2 * 86_400_000);
  expect(await listRecords()).toEqual([]);
});

test("deleting only the schedule, or erasing someone else, lets the tick finish", async () => {
  const { outcome } = await tick(
    both(deleteSchedule, (saver) => erase(saver, { user: "noah" }, { ports })),
    "t",
  );
  expect(outcome).toEqual({ steps: 3, hasThread: true });
});

test("a run's markers are encrypted, because they identify its owner", async () => {
  const plain = new MemorySaver();
  const saver = encrypted(plain, { keys: KeyRing.parse(`k:${btoa("k".repeat(32))}`) });
  const run = { runId: "r", atMs: 0, deletionMarkers: { "unscheduled/a": null } };
  expect((await seedRun(saver, run)).spec.deletionMarkers).toEqual(run.deletionMarkers);
  expect((await plain.getRun("r"))!.spec).not.toHaveProperty("deletionMarkers");
});
