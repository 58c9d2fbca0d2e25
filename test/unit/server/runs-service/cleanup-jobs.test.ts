import { readFileSync } from "node:fs";
import { expect, test, vi } from "vitest";
import { CoordinatorCore } from "../../../../src/cluster/coordinator/coordinator-core.ts";
import { MemorySaver, type Saver } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { temporaryKey } from "../../../../src/run/store/thread-record.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { deleteThread, encrypted, KeyRing, longTermStore, RegionalSaver } from "../../../../src/storage/savers.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { openDataApi } from "../../../support/data-api.ts";
import { until } from "../../../support/wait.ts";

const minuteMs = 60_000;
const hourMs = 60 * minuteMs;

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
    count: async (prefix: string) => (await store.listDocuments({ prefix, limit: 100 })).length,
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
  const stored = JSON.parse(readFileSync(new URL("../../../fixtures/documents/sweep.json", import.meta.url), "utf8"));
  await store.putDocument({ ...stored, value: new TextEncoder().encode(JSON.stringify(stored.value)), expected: null });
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

test("a long-lived server in another zone leaves the memories to one in the store's zone", async () => {
  const { ports, serve, scansOf } = setUp(new MemorySaver({ region: "eu-west-1" }));
  await serve({ region: "us-east-1", lifeMs: hourMs + minuteMs });
  expect(scansOf("item/")).toBe(0);
  expect(ports.lines.filter(({ level }) => level === "warn")).toMatchObject([{ fields: { zone: "eu" } }]);
  await serve({ region: "eu-central-1" });
  expect(scansOf("item/")).toBe(1);
});

test("the due time outlasts its encryption key", async () => {
  const { ports, store, serve, putExpiringItem, count } = setUp();
  const withKey = (id: string) => encrypted(store, { keys: KeyRing.parse(`${id}:${btoa(id.repeat(32))}`) });
  await putExpiringItem("k", withKey("b"));
  const version = `${ports.clock.wallMs()}_0_id`;
  await withKey("a").putDocument({ key: "sweep/cleanup", version, expected: null, value: new Uint8Array(1) });
  await serve({ saver: withKey("b"), isDone: async () => (await count("item/")) === 0 });
});
