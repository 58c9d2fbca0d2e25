import { readFileSync } from "node:fs";
import { expect, test, vi } from "vitest";
import { CoordinatorCore } from "../../../../src/cluster/coordinator/coordinator-core.ts";
import { MemorySaver, type Saver } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import type { StoredDocument } from "../../../../src/run/store/document-store-interface.ts";
import { temporaryKey } from "../../../../src/run/store/thread-record.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import {
  deleteThread,
  encrypted,
  erase,
  KeyRing,
  longTermStore,
  RegionalSaver,
} from "../../../../src/storage/savers.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { openDataApi } from "../../../support/data-api.ts";
import { until } from "../../../support/wait.ts";

const minuteMs = 60_000;
const hourMs = 60 * minuteMs;

function readFixture(name: string): StoredDocument {
  const stored = JSON.parse(readFileSync(new URL(`../../../fixtures/documents/${name}.json`, import.meta.url), "utf8"));
  return { ...stored, value: new TextEncoder().encode(JSON.stringify(stored.value)) };
}

function setUp(store = new MemorySaver()) {
  const ports = virtualPorts();
  const list = vi.spyOn(store, "listDocuments");
  return {
    ports,
    store,
    /** Runs servers at the same time, and stops them. */
    async serve({
      count = 1,
      lifeMs = 5_000,
      region = "",
      saver = store as Saver,
      isDone = async (): Promise<boolean> => true,
    } = {}) {
      await using stack = new AsyncDisposableStack();
      for (let i = 0; i < count; i++) {
        const dialer = { dial: () => expect.unreachable() };
        const runs = new RunsService(stack.use(new CoordinatorCore({ saver, dialer, workers: [], region, ports })));
        stack.defer(() => runs.close());
        runs.startBackgroundJobs();
      }
      await ports.advance(lifeMs);
      // Virtual time does not wait for decryption.
      await until(isDone, { what: "the sweep" });
    },
    putExpiringItem: (key = "k", saver: Saver = store) =>
      longTermStore(saver, { ports }).put(["notes"], key, {}, { ttlMs: 1 }),
    count: async (prefix: string) => (await store.listDocuments({ prefix, limit: 1_000 })).length,
    scansOf: (prefix: string) =>
      list.mock.calls.filter(([query]) => query.after === prefix && !query.omitValues).length,
  };
}

test("servers that live for seconds delete expired memories and finish an interrupted deletion", async () => {
  const { ports, store, serve, putExpiringItem, count } = setUp();
  await putExpiringItem();
  await openDataApi(store, { ports }).createThread({ threadId: "t" });
  vi.spyOn(store, "deleteDocument").mockRejectedValueOnce(new Error("crash"));
  await expect(deleteThread(store, "t", { ports })).rejects.toThrow("crash");
  const counts = () => Promise.all(["item/", "thread/", "deletion/"].map(count));
  await serve();
  expect(await counts()).toEqual([1, 1, 1]);
  await ports.advance(hourMs);
  await serve();
  expect(await counts()).toEqual([0, 0, 0]);
});

test("a server that lives for seconds applies a thread's own TTL", async () => {
  const { ports, store, serve, count } = setUp();
  await openDataApi(store, { ports }).createThread({ threadId: "t", metadata: { [temporaryKey]: true } });
  await ports.advance(2 * hourMs);
  await serve();
  expect(await count("thread/")).toBe(0);
});

test("a fleet that keeps restarting scans once an hour", async () => {
  const { ports, serve, scansOf } = setUp();
  for (const scans of [0, 0, 1, 1, 2]) {
    await serve({ count: 5 });
    expect(["item/", "unscheduled/"].map(scansOf)).toEqual([scans, scans]);
    await ports.advance(hourMs / 2);
  }
});

test("a long-lived server scans once an hour, and spares the next one", async () => {
  const { serve, scansOf } = setUp();
  await serve({ lifeMs: hourMs + minuteMs });
  await serve();
  expect(["item/", "unscheduled/"].map(scansOf)).toEqual([1, 1]);
});

test("a stored due time takes effect while a server is running", async () => {
  const { ports, store, serve, scansOf } = setUp();
  await store.putDocument({ ...readFixture("sweep"), expected: null });
  await ports.advance(9 * minuteMs);
  await serve();
  expect(scansOf("item/")).toBe(0);
  await serve({ lifeMs: minuteMs });
  expect(scansOf("item/")).toBe(1);
});

test("a shutdown stops a sweep, which later servers retry with backoff and finally a warning", async () => {
  const { ports, store, serve, putExpiringItem, count } = setUp();
  for (const key of "abcd") await putExpiringItem(key);
  const remove = store.deleteDocument.bind(store);
  vi.spyOn(store, "deleteDocument").mockImplementation(async (key, version) => {
    await remove(key, version);
    await sleep(ports.timers, minuteMs);
  });
  await serve();
  const left: number[] = [];
  for (const minutes of [60, 4, 1, 9, 1, 20]) {
    await ports.advance(minutes * minuteMs);
    await serve();
    left.push(await count("item/"));
  }
  expect(left).toEqual([3, 3, 2, 2, 1, 0]);
  expect(ports.lines.filter(({ level }) => level === "warn")).toMatchObject([{ fields: { attempts: 3 } }]);
});

test.each(["item/", "itemsummary/"])("servers finish a scan of %s that outlasts each of them", async (prefix) => {
  const { ports, store, serve, count } = setUp();
  const memories = longTermStore(store, { ports, tenant: "a" });
  for (let i = 0; i < 500; i++) await memories.put(["kept"], `${i}`, {});
  await store.putDocument({ key: "itemsummary/z/obsolete", version: "1", expected: null, value: new Uint8Array(1) });
  await longTermStore(store, { ports, tenant: "z" }).put(["notes"], "k", {}, { ttlMs: 1 });
  vi.spyOn(store, "listDocuments").mockImplementation(async (query) => {
    if (query.prefix === prefix) await sleep(ports.timers, 1_500);
    return await MemorySaver.prototype.listDocuments.call(store, query);
  });
  await serve();
  await ports.advance(hourMs);
  const isFinished = async () => {
    const [dueMs, attempts] = (await store.getDocument("sweep/cleanup"))!.version.split("_").map(Number);
    return attempts === 0 && dueMs! > ports.clock.wallMs() + hourMs / 2;
  };
  for (let servers = 0; !(await isFinished()); servers++) {
    expect(servers).toBeLessThan(10);
    await ports.advance(5 * minuteMs);
    await serve();
  }
  vi.mocked(store.listDocuments).mockRestore();
  for (const prefix of ["item/", "itemsummary/"]) {
    expect(await store.listDocuments({ prefix, after: `${prefix}z`, limit: 1 })).toEqual([]);
    expect(await count(prefix)).toBe(500);
  }
  expect(ports.lines.filter(({ level }) => level === "warn")).toEqual([]);
});

test.each([0, 3])(
  "a stored position is dropped after three attempts without progress (%i so far)",
  async (attempts) => {
    const { ports, store, serve, count } = setUp();
    for (const tenant of ["a", "z"])
      await longTermStore(store, { ports, tenant }).put(["notes"], "k", {}, { ttlMs: 1 });
    const { key, value } = readFixture("sweep-position");
    await store.putDocument({ key, value, version: `${ports.clock.wallMs()}_${attempts}_id`, expected: null });
    await serve();
    expect(await count("item/")).toBe(attempts === 0 ? 1 : 0);
    await ports.advance(hourMs);
    await serve();
    expect(await count("item/")).toBe(0);
  },
);

test("erasure removes the stored positions of every zone, even undecryptable ones, and keeps their due times", async () => {
  const [eu, us] = [new MemorySaver({ zone: "eu" }), new MemorySaver({ zone: "us" })];
  const withKey = (id: string) => encrypted(us, { keys: KeyRing.parse(`${id}:${btoa(id.repeat(32))}`) });
  const stored = { ...readFixture("sweep-position"), version: "1700000600000_2_id", expected: null };
  for (const store of [eu, withKey("a")]) await store.putDocument(stored);
  await erase(new RegionalSaver({ eu, us: withKey("b") }), { tenant: "m" });
  for (const store of [eu, withKey("b")]) {
    const { version, value } = (await store.getDocument(stored.key))!;
    expect(version).toMatch(/^1700000600000_2_/);
    expect(new TextDecoder().decode(value)).toBe('{"format":1}');
  }
});

test.each([1, 2])("with %i zones, only a server in a store's zone reads its memories early", async (zones) => {
  const { ports, store, serve, scansOf } = setUp(new MemorySaver({ region: "eu-west-1", zone: "eu" }));
  const saver =
    zones === 1 ? store : new RegionalSaver({ eu: store, us: new MemorySaver({ region: "us-east-1", zone: "us" }) });
  await serve({ saver });
  await ports.advance(hourMs);
  for (const region of ["", "us-east-1"]) await serve({ saver, region });
  expect(scansOf("item/")).toBe(0);
  await serve({ saver, region: "eu-central-1" });
  expect(scansOf("item/")).toBe(1);
});

test.each(["us-east-1", ""])(
  "a long-lived server in region %j leaves the memories to one in their zone",
  async (region) => {
    const { ports, serve, scansOf } = setUp(new MemorySaver({ region: "eu-west-1" }));
    await serve({ region, lifeMs: hourMs + minuteMs });
    expect(scansOf("item/")).toBe(0);
    expect(ports.lines.filter(({ level }) => level === "warn")).toMatchObject([
      { fields: { region, storeRegion: "eu-west-1" } },
    ]);
    await serve({ region: "eu-central-1" });
    expect(scansOf("item/")).toBe(1);
  },
);

test("the due time outlasts its encryption key", async () => {
  const { ports, store, serve, putExpiringItem, count } = setUp();
  const withKey = (id: string) => encrypted(store, { keys: KeyRing.parse(`${id}:${btoa(id.repeat(32))}`) });
  await putExpiringItem("k", withKey("b"));
  const version = `${ports.clock.wallMs()}_0_id`;
  await withKey("a").putDocument({ key: "sweep/cleanup", version, expected: null, value: new Uint8Array(1) });
  await serve({ saver: withKey("b"), isDone: async () => (await count("item/")) === 0 });
});
