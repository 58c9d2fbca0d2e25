/** Migrates stores whose documents have no index entries, as releases before 0.3 wrote them. */
import { readFileSync } from "node:fs";
import { expect, onTestFinished, test, vi } from "vitest";
import { MemorySaver, type Saver } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { langgraphTenant } from "../../../src/run/store/langgraph-thread-ids.ts";
import { encodeThreadRecord, temporaryKey, ttlKey } from "../../../src/run/store/thread-record.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { itemKey } from "../../../src/storage/long-term-store/item-record.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { searchIndexOf } from "../../../src/storage/search/execute-search.ts";
import { runMigrationSteps } from "../../../src/upgrade/run-migration-steps.ts";
import { indexOldDocuments } from "../../../src/upgrade/steps/index-old-documents.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { until } from "../../support/wait.ts";
import { stepsGraph, TestCluster } from "../cluster/test-cluster.ts";

const openStore = (options = {}) => Object.assign(new MemorySaver(options), { shared: true });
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

async function migrate(saver: Saver, dryRun = false): Promise<number> {
  const context = { saver, ports: systemPorts, graphs: new Map() };
  return (await runMigrationSteps(context, { steps: [indexOldDocuments], dryRun }))[0]!.count;
}

async function openOldStore(method: string): Promise<Saver> {
  const store = openStore();
  if (method === "a search index") Object.assign(store, { searchIndex: searchIndexOf(store) });
  for (let i = 0; i < 40; i++) await Promise.all([putSchedule(store, `s${i}`), putTemporaryThread(store, `t${i}`)]);
  const fork = { metadata: { [ttlKey]: { strategy: "delete", ttlMs: 1 } }, createdAtMs: 0, updatedAtMs: 0 };
  await putOld(store, "thread/fork", fork);
  await putOld(store, "webhook/r", { value: { runId: "r", url: "https://hooks.example", tries: 0, nextMs: 1 } });
  const item = { namespace: ["crons", "tenant:"], key: "c", value: { thread_id: "t" } };
  await putOld(store, itemKey("", langgraphTenant, item.namespace, item.key), { item });
  return store;
}

const readIndexes = async (store: Saver) => [
  await count(store, "due/"),
  await count(store, "link/"),
  await isMarked(store),
];

test.each(["a scan", "a search index"])("indexes every kind of old document, using %s", async (method) => {
  const store = await openOldStore(method);
  expect(await migrate(store, true)).toBe(82);
  expect(await readIndexes(store)).toEqual([0, 0, false]);

  expect([await migrate(store), await migrate(store)]).toEqual([82, 0]);
  expect(await readIndexes(store)).toEqual([81, 1, true]);
});

test.each([1, 41, 82, 83])("a second migration finishes one that failed at write %i", async (failing) => {
  const store = await openOldStore("a scan");
  let writes = 0;
  const put = vi.spyOn(store, "putDocument").mockImplementation(async (write) => {
    if (++writes >= failing) throw new Error("killed");
    await MemorySaver.prototype.putDocument.call(store, write);
  });
  await expect(migrate(store)).rejects.toThrow("killed");
  put.mockRestore();
  await migrate(store);
  expect(await readIndexes(store)).toEqual([81, 1, true]);
});

test("a server fires an old schedule among many, and deletes an old temporary thread", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  cluster.world.open = () => openStore({ store: cluster.world.store });
  const store = cluster.world.open();
  for (let i = 0; i < 200; i++) await putSchedule(store, `later${i}`);
  await putSchedule(store, "overdue", 1);
  await putTemporaryThread(store, "t");
  await cluster.settle(migrate(store));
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

test("reads only the marker of a store that 0.8 has indexed", async () => {
  const store = openStore();
  const fixture = JSON.parse(
    readFileSync(new URL("../../fixtures/documents/upgrade-marker.json", import.meta.url), "utf8"),
  );
  await store.putDocument({ ...fixture, expected: null, value: encode(fixture.value) });
  const [get, list] = [vi.spyOn(store, "getDocument"), vi.spyOn(store, "listDocuments")];
  await migrate(store);
  expect([get.mock.calls, list.mock.calls]).toEqual([[[fixture.key]], []]);
});

test.each([
  ["another key", "FailedPrecondition"],
  ["no key", "FailedPrecondition"],
] as const)("stops with %s, and leaves the work to a process that can decrypt", async (kind, code) => {
  const store = openStore();
  const withKey = (id: string) => encrypted(store, { keys: KeyRing.parse(`${id}:${btoa(id.repeat(32))}`) });
  await putSchedule(withKey("a"), "s");
  await expect(migrate(kind === "no key" ? store : withKey("b"))).rejects.toEqual(errorWith(code));
  expect(await isMarked(store)).toBe(false);
  await migrate(withKey("a"));
  expect(await count(store, "due/")).toBe(1);
});
