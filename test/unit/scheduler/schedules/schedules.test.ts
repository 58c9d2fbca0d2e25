/** Tests schedules that several coordinators poll, in virtual time. */
import { expect, test, vi } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { Schedules } from "../../../../src/scheduler/schedules/schedules.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { VirtualClock } from "../../../../src/testing/virtual-clock.ts";
import type { SimProcess } from "../../../simulation/cluster/simulated-cluster.ts";
import { stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";
import { startCluster } from "../../server/runs-service/eu-cluster.ts";

const minuteMs = 60_000;

interface Scheduler {
  readonly proc: SimProcess;
  readonly schedules: Schedules;
}

async function setUp(coordinators: number): Promise<{ cluster: TestCluster; schedulers: Scheduler[] }> {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  await cluster.addWorker("w0");
  const schedulers = Array.from({ length: coordinators }, () => {
    const { coordinator, proc } = cluster.addCoordinator();
    const documents = cluster.world.saver(proc);
    const schedules = new Schedules({ documents, runs: new RunsService(coordinator), ports: proc.ports });
    schedules.start();
    return { proc, schedules };
  });
  return { cluster, schedulers };
}

const idsOf = ({ world }: TestCluster) => [...world.store.runs.keys()].sort();
const minute = (n: number) => `clock@1970-01-01T00:${String(n).padStart(2, "0")}:00.000Z`;

test("several coordinators start one run at each tick", async () => {
  const { cluster, schedulers } = await setUp(3);
  await cluster.settle(
    schedulers[0]!.schedules.put({ scheduleId: "clock", cron: "* * * * *", run: { graph: "steps" } }),
  );
  await cluster.advance(5.5 * minuteMs);
  expect(idsOf(cluster)).toEqual([1, 2, 3, 4, 5].map(minute));
  for (const { state } of cluster.world.store.runs.values()) expect(state.status).toBe("succeeded");
  await cluster.settle(schedulers[1]!.schedules.remove("clock"));
  await cluster.advance(3 * minuteMs);
  expect(idsOf(cluster).length).toBe(5);
});

test("a crash between starting a run and recording it creates no duplicate", async () => {
  const { cluster, schedulers } = await setUp(2);
  await cluster.settle(
    schedulers[0]!.schedules.put({ scheduleId: "clock", cron: "* * * * *", run: { graph: "steps" } }),
  );
  cluster.world.onCall = (proc, key) => {
    if (key === "putDocument" && proc === schedulers[0]!.proc) proc.kill();
  };
  await cluster.advance(4.5 * minuteMs);
  expect(idsOf(cluster)).toEqual([1, 2, 3, 4].map(minute));
});

test("catches up on missed ticks with a single run", async () => {
  const { cluster, schedulers } = await setUp(1);
  const { proc, schedules } = schedulers[0]!;
  await cluster.settle(schedules.put({ scheduleId: "clock", cron: "* * * * *", run: { graph: "steps" } }));
  await cluster.advance(1.5 * minuteMs);
  proc.pause();
  await cluster.advance(10 * minuteMs);
  proc.resume();
  await cluster.advance(minuteMs);
  expect(idsOf(cluster)).toEqual([1, 2, 12].map(minute));
});

test.each([
  ["an unchanged schedule keeps", {}, [minute(7)]],
  ["a schedule with a new input keeps", { run: { graph: "steps", input: {} } }, [minute(7)]],
  ["a schedule with a new pattern drops", { cron: "6 * * * *" }, []],
  ["a schedule with a new time zone drops", { timeZone: "Asia/Kolkata" }, []],
])("%s its missed tick when it is registered again", async (_, changes, expected) => {
  const { cluster, schedulers } = await setUp(1);
  const request = { scheduleId: "clock", cron: "7 * * * *", run: { graph: "steps" } };
  await cluster.settle(schedulers[0]!.schedules.put(request));
  schedulers[0]!.proc.kill();
  await cluster.advance(8 * minuteMs);
  await cluster.settle(new RunsService(cluster.addCoordinator().coordinator).putSchedule({ ...request, ...changes }));
  await cluster.advance(minuteMs);
  expect(idsOf(cluster)).toEqual(expected);
});

test("the reads of a put and of an idle minute do not grow with the number of schedules", async () => {
  const countReads = async (count: number) => {
    const clock = new VirtualClock();
    const documents = new MemorySaver();
    const schedules = new Schedules({
      documents,
      runs: { submit: vi.fn() },
      ports: { ...systemPorts, clock, timers: clock },
    });
    const put = (scheduleId: string) => schedules.put({ scheduleId, atMs: 4e12, run: { graph: "steps" } });
    schedules.start();
    for (let index = 0; index < count; index++) await put(`s${index}`);
    const reads = [vi.spyOn(documents, "listDocuments"), vi.spyOn(documents, "getDocument")];
    await put("another");
    await clock.advance(minuteMs);
    await schedules.close();
    return reads.flatMap(({ mock }) => mock.settledResults.flatMap(({ value }) => value)).length;
  };
  expect(await countReads(2_000)).toBe(await countReads(200));
});

test("restores the lost index entry of an overdue schedule", async () => {
  const { cluster, schedulers } = await setUp(1);
  await cluster.settle(schedulers[0]!.schedules.put({ scheduleId: "clock", atMs: minuteMs, run: { graph: "steps" } }));
  const { documents } = cluster.world.store;
  for (const key of documents.keys()) if (key.startsWith("due/")) documents.delete(key);
  await cluster.advance(minuteMs + 20_000);
  expect(idsOf(cluster)).toEqual([]);
  await cluster.advance(minuteMs);
  expect(idsOf(cluster)).toEqual([minute(1)]);
});

test("starts a one-time schedule once, then deletes it", async () => {
  const { cluster, schedulers } = await setUp(2);
  const [{ schedules }] = schedulers as [Scheduler];
  await cluster.settle(schedules.put({ scheduleId: "later", atMs: 90_000, run: { graph: "steps", threadId: "t" } }));
  await cluster.advance(80_000);
  expect(idsOf(cluster)).toEqual([]);
  await cluster.advance(minuteMs);
  expect(idsOf(cluster)).toEqual(["later@1970-01-01T00:01:30.000Z"]);
  expect(await cluster.settle(schedules.list())).toEqual([]);
});

test("evaluates a cron expression in its time zone", async () => {
  const { cluster, schedulers } = await setUp(1);
  const [{ schedules }] = schedulers as [Scheduler];
  const created = await cluster.settle(
    schedules.put({ scheduleId: "a", cron: "0 7 * * *", timeZone: "Europe/Berlin", run: { graph: "steps" } }),
  );
  expect(new Date(created.nextMs).toISOString()).toBe("1970-01-01T06:00:00.000Z");
});

test("records an unknown graph as the schedule's problem, and keeps the schedule", async () => {
  const { cluster, schedulers } = await setUp(1);
  const [{ schedules }] = schedulers as [Scheduler];
  await cluster.settle(schedules.put({ scheduleId: "clock", cron: "* * * * *", run: { graph: "other" } }));
  await cluster.advance(1.5 * minuteMs);
  const [schedule] = await cluster.settle(schedules.list());
  expect(schedule).toMatchObject({ nextMs: 2 * minuteMs, problem: expect.stringContaining("other") });
});

test("an unreadable schedule does not block the others", async () => {
  const { cluster, schedulers } = await setUp(1);
  const [{ schedules }] = schedulers as [Scheduler];
  const put = async (name: string, stored: object) => {
    const value = new TextEncoder().encode(JSON.stringify(stored));
    await new MemorySaver({ store: cluster.world.store }).putDocument({
      key: `schedule/${name}`,
      version: name,
      expected: null,
      value,
    });
  };
  await put("a-newer", { format: 9, what: "a later version knows" });
  await put("b-broken", { format: 1, value: { scheduleId: "b-broken", nextMs: -9e15, run: { graph: "steps" } } });
  await cluster.settle(schedules.put({ scheduleId: "clock", cron: "* * * * *", run: { graph: "steps" } }));
  await cluster.advance(2.5 * minuteMs);
  expect(idsOf(cluster)).toEqual([1, 2].map(minute));
});

test.each([
  [{ cron: "every day" }, "cron"],
  [{ cron: "* * * * *", timeZone: "Mars/Base" }, "cron"],
  [{ cron: "* * * * *", timeZone: 1e300 }, "timeZone"],
  [{}, "cron"],
  [{ cron: "* * * * *", atMs: 5 }, "cron"],
  [{ atMs: 0.5 }, "atMs"],
  [{ atMs: -9e15 }, "atMs"],
  [{ atMs: 5, scheduleId: "a".repeat(250) }, "scheduleId"],
  [{ atMs: 5, run: { graph: "steps", threadId: "eu::t" } }, "scheduleId"],
  [{ atMs: 5, run: { graph: "steps", maxSteps: -1 } }, "maxSteps"],
  [{ atMs: 5, run: { graph: "steps", deadlineMs: "1h" } }, "timeout"],
  [{ atMs: 5, run: { graph: "steps", whenBusy: "wait" } }, "whenBusy"],
  [{ atMs: 5, run: { graph: "steps", settings: { interruptBefore: 1 } } }, "interruptBefore"],
  [{ atMs: 5, run: { graph: "steps", encoded: { kind: "input", input: new Uint8Array() } } }, "run.encoded"],
  [{ atMs: 5, run: {} }, "run.graph"],
  [{ atMs: 5, scheduleId: "" }, "scheduleId"],
])("rejects %j", async (fields, field) => {
  const { cluster, schedulers } = await setUp(1);
  const request = { scheduleId: "a", run: { graph: "steps" }, ...fields } as unknown as Parameters<Schedules["put"]>[0];
  await expect(cluster.settle(schedulers[0]!.schedules.put(request))).rejects.toMatchObject({
    code: "InvalidArgument",
    details: { field },
  });
});

test("never stores a schedule's input outside its rule or its caller's", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs } = await startCluster(stack);
  const residency = { regions: ["us"] };
  const schedule = { scheduleId: "s", cron: "0 0 1 1 *", run: { graph: "g" } };
  const violation = { code: "ResidencyViolation" };
  await expect(runs.putSchedule({ ...schedule, run: { graph: "g", context: { residency } } })).rejects.toMatchObject(
    violation,
  );
  await expect(runs.under(residency).putSchedule(schedule)).rejects.toMatchObject(violation);
  expect(await runs.schedules()).toEqual([]);
});

test("a store without a region takes no schedule of a graph that has a rule", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs } = await startCluster(stack, { storeRegion: "" });
  const put = (graph: string) => runs.putSchedule({ scheduleId: graph, cron: "0 0 1 1 *", run: { graph } });
  await put("g");
  await expect(put("eu-only")).rejects.toMatchObject({ code: "ResidencyViolation" });
  expect(await runs.schedules()).toMatchObject([{ scheduleId: "g" }]);
});

test.each(["{", '{"format":1,"value":{}}'])(
  "a corrupt schedule is skipped, and can be replaced or deleted: %s",
  async (text) => {
    const { cluster, schedulers } = await setUp(1);
    const { schedules } = schedulers[0]!;
    const saver = new MemorySaver({ store: cluster.world.store });
    for (const key of ["schedule/a", "schedule/b"])
      await saver.putDocument({ key, version: "1", expected: null, value: new TextEncoder().encode(text) });
    const put = (scheduleId: string) =>
      cluster.settle(schedules.put({ scheduleId, cron: "* * * * *", run: { graph: "steps" } }));
    await put("clock");
    await cluster.advance(1.5 * minuteMs);
    expect(idsOf(cluster)).toEqual([minute(1)]);
    await put("a");
    expect(await cluster.settle(schedules.list())).toMatchObject([{ scheduleId: "a" }, { scheduleId: "clock" }]);
    await cluster.settle(schedules.remove("b"));
    expect(await saver.getDocument("schedule/b")).toBeUndefined();
  },
);
