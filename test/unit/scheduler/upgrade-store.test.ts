/** Upgrades stores whose documents have no index entries, as releases before 0.3 wrote them. */
import { readFileSync } from "node:fs";
import { expect, onTestFinished, test, vi } from "vitest";
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { MemorySaver, type Saver } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { langgraphTenant } from "../../../src/run/store/langgraph-thread-ids.ts";
import { encodeThreadRecord, temporaryKey, ttlKey } from "../../../src/run/store/thread-record.ts";
import { createUpgradeJob } from "../../../src/scheduler/upgrade-store.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { itemKey } from "../../../src/storage/long-term-store/item-record.ts";
import { encrypted, KeyRing, RegionalSaver } from "../../../src/storage/savers.ts";
import { searchIndexOf } from "../../../src/storage/search/execute-search.ts";
import { virtualPorts } from "../../../src/testing/mod.ts";
import { until } from "../../support/wait.ts";
import { stepsGraph, TestCluster } from "../cluster/test-cluster.ts";

const openStore = (options: ConstructorParameters<typeof MemorySaver>[0] = {}) =>
  Object.assign(new MemorySaver(options), { shared: true });
const encode = (json: object) => new TextEncoder().encode(JSON.stringify(json));
const putOld = (store: Saver, key: string, fields: object) =>
  store.putDocument({ key, version: "1", expected: null, value: encode({ format: 1, ...fields }) });
const putSchedule = (store: Saver, scheduleId: string, nextMs = 4e12) =>
  putOld(store, `schedule/${scheduleId}`, { value: { scheduleId, atMs: nextMs, nextMs, run: { graph: "steps" } } });
const count = async (store: Saver, prefix: string) => (await store.listDocuments({ prefix, limit: 1_000 })).length;
const isMarked = async (store: Saver) => (await store.getDocument("feature/indexed")) !== undefined;

function putTemporaryThread(store: Saver, threadId: string): Promise<void> {
  const record = { metadata: { [temporaryKey]: true }, createdAtMs: 0, updatedAtMs: 0 };
  return store.putDocument({ ...encodeThreadRecord(threadId, record), version: "1", expected: null });
}

function setUp() {
  const ports = virtualPorts();
  const createCoordinator = (saver: Saver, region = "") => {
    const dialer = { dial: () => expect.unreachable() };
    const coordinator = new CoordinatorCore({ saver, dialer, workers: [], region, ports });
    onTestFinished(() => coordinator.close());
    return coordinator;
  };
  /** Runs the job in a process that lives for five seconds. */
  const upgrade = async (saver: Saver, { region = "", isDone = (): unknown => true } = {}) => {
    const job = createUpgradeJob(createCoordinator(saver, region));
    job.start("recovery");
    await ports.advance(5_000);
    // Virtual time does not wait for decryption.
    await until(isDone, { what: "the upgrade" });
    await job.close();
  };
  return { ports, upgrade };
}

test.each(["a scan", "a search index"])("two processes index every kind of old document, using %s", async (method) => {
  const { ports, upgrade } = setUp();
  const store = openStore();
  if (method === "a search index") Object.assign(store, { searchIndex: searchIndexOf(store) });
  for (let i = 0; i < 40; i++) await Promise.all([putSchedule(store, `s${i}`), putTemporaryThread(store, `t${i}`)]);
  const fork = { metadata: { [ttlKey]: { strategy: "delete", ttlMs: 1 } }, createdAtMs: 0, updatedAtMs: 0 };
  await putOld(store, "thread/fork", fork);
  await putOld(store, "webhook/r", { value: { runId: "r", url: "https://hooks.example", tries: 0, nextMs: 1 } });
  const item = { namespace: ["crons", "tenant:"], key: "c", value: { thread_id: "t" } };
  await putOld(store, itemKey("", langgraphTenant, item.namespace, item.key), { item });

  await Promise.all([upgrade(store), upgrade(store)]);

  expect([await count(store, "due/"), await count(store, "link/"), await isMarked(store)]).toEqual([81, 1, true]);
  expect(ports.lines).toEqual([]);
});

test("a server fires an old schedule among many, and deletes an old temporary thread", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  cluster.world.open = () => openStore({ store: cluster.world.store });
  const store = cluster.world.open();
  for (let i = 0; i < 200; i++) await putSchedule(store, `later${i}`);
  await putSchedule(store, "overdue", 1);
  await putTemporaryThread(store, "t");
  await cluster.addWorker("w0");
  const runs = new RunsService(cluster.addCoordinator().coordinator);
  onTestFinished(() => runs.close());
  runs.startBackgroundJobs();
  await cluster.advance(15_000);
  expect(await store.listRuns({ limit: 2 })).toMatchObject([{ state: { status: "succeeded" } }]);
  const isDeleted = async () => {
    await cluster.advance(600_000);
    return (await count(store, "thread/")) === 0;
  };
  // The deletion imports a module, which virtual time does not wait for.
  await until(isDeleted, { what: "the thread's deletion" });
});

test("a process reads only the marker of an upgraded store", async () => {
  const store = openStore();
  const fixture = JSON.parse(
    readFileSync(new URL("../../fixtures/documents/upgrade-marker.json", import.meta.url), "utf8"),
  );
  await store.putDocument({ ...fixture, expected: null, value: encode(fixture.value) });
  const [get, list] = [vi.spyOn(store, "getDocument"), vi.spyOn(store, "listDocuments")];
  await setUp().upgrade(store);
  expect([get.mock.calls, list.mock.calls]).toEqual([[[fixture.key]], []]);
});

test("processes finish a scan of thread records that outlasts each of them", async () => {
  const { ports, upgrade } = setUp();
  const store = openStore();
  for (let i = 0; i < 200; i++) await putTemporaryThread(store, `t${i}`);
  vi.spyOn(store, "listDocuments").mockImplementation(async (query) => {
    if (query.prefix === "thread/") await sleep(ports.timers, 1_500);
    return await MemorySaver.prototype.listDocuments.call(store, query);
  });
  let processes = 0;
  while (!(await isMarked(store)) && ++processes < 10) await upgrade(store);
  expect(processes).toBeGreaterThan(1);
  expect([await isMarked(store), await count(store, "due/"), await count(store, "sweep/")]).toEqual([true, 200, 0]);
});

test.each(["another key", "no key"])("a process with %s leaves the marker to one that can decrypt", async (kind) => {
  const { ports, upgrade } = setUp();
  const store = openStore();
  const withKey = (id: string) => encrypted(store, { keys: KeyRing.parse(`${id}:${btoa(id.repeat(32))}`) });
  await putSchedule(withKey("a"), "s");
  await upgrade(kind === "no key" ? store : withKey("b"), { isDone: () => ports.lines.length > 0 });
  expect(ports.lines).toMatchObject([{ level: "info", fields: { count: 1 } }]);
  expect(await isMarked(store)).toBe(false);
  await upgrade(withKey("a"), { isDone: () => isMarked(store) });
  expect(await count(store, "due/")).toBe(1);
});

test("a process marks the store of its own zone, and fetches no schedule from another", async () => {
  const { upgrade } = setUp();
  const eu = openStore({ zone: "eu", region: "eu-west-1" });
  const us = openStore({ zone: "us", region: "us-east-1" });
  await Promise.all([putSchedule(eu, "eu::s"), putSchedule(us, "us::s")]);
  const get = vi.spyOn(eu, "getDocument");
  await upgrade(new RegionalSaver({ eu, us }), { region: "us-east-1" });
  expect(get).not.toHaveBeenCalledWith("schedule/eu::s");
  expect([await isMarked(eu), await isMarked(us)]).toEqual([false, true]);
  await upgrade(new RegionalSaver({ eu, us }), { region: "eu-west-1" });
  expect([await isMarked(eu), await count(eu, "due/")]).toEqual([true, 1]);
});
