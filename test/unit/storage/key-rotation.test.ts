import { expect, test } from "vitest";
import { checkKeys } from "../../../bin/commands/doctor/key-checks.ts";
import { entrypoint, MemorySaver, type Saver } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { Zones } from "../../../src/run/residency/zones.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { countKeyUsage } from "../../../src/storage/key-rotation/count-key-usage.ts";
import { rewrapDocuments } from "../../../src/storage/key-rotation/rewrap-documents.ts";
import { forgetThreadRules } from "../../../src/storage/retention/expiry/forget-thread-rules.ts";
import { compressed, deleteThread, encrypted, erase, longTermStore } from "../../../src/storage/savers.ts";
import { encodeMessage, readMessages } from "../../../src/storage/waits/messages/stored-messages.ts";
import { message } from "../../../src/testing/conformance/wait-fixtures.ts";
import { virtualPorts } from "../../../src/testing/mod.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { newKey, oldKey, ring } from "../../fixtures/savers/keys.ts";
import { InProcessCluster } from "../../integration/features/in-process-cluster.ts";

const region = "eu-west-1";
const inside = { region, zones: new Zones() };
const dayMs = 86_400_000;
const echo = entrypoint("echo", (text: string) => text);

/** Writes a thread, a memory and a schedule with the old key, and lets an hour pass. */
async function setUp(wrap: (saver: Saver) => Saver = (saver) => saver) {
  const [store, ports] = [new MemorySaver({ region }), virtualPorts()];
  const open = (...keys: (typeof oldKey)[]) => wrap(encrypted(store, { keys: ring(...keys) }));
  const withService = async <T>(saver: Saver, work: (runs: RunsService) => Promise<T>) => {
    const options = { workers: 1, worker: { region }, saver: () => saver, ports };
    await using cluster = await InProcessCluster.start([echo.plan], options);
    const runs = new RunsService(cluster.coordinator);
    return await work(runs).finally(() => runs.close());
  };
  const serve = <T>(saver: Saver, work: (runs: RunsService) => Promise<T>) => ports.settle(withService(saver, work));
  const context = { user: "ada", residency: { regions: ["eu"] } };
  const chat = async (runs: RunsService, runId: string) => {
    await runs.submit({ graph: "echo", runId, threadId: "ada", input: "Hi", context });
    return (await runs.wait(runId)).output;
  };
  await serve(open(oldKey), async (runs) => {
    await chat(runs, "first");
    const run = { graph: "echo", threadId: "reports", input: "Report ".repeat(40) };
    await runs.putSchedule({ scheduleId: "later", atMs: ports.clock.wallMs() + dayMs, run });
  });
  await longTermStore(open(oldKey), { region, ports }).put(["notes"], "tea", { likes: "green" });
  await ports.advance(3_600_000);
  return { store, ports, open, serve, chat };
}

const usageOf = async (saver: Saver, key: string) => (await countKeyUsage(saver)).find((usage) => usage.key === key);

test("counts what each key protects, also a key that is missing", async () => {
  const { open } = await setUp();
  const documents = { schedule: 1, item: 1, evidence: 1, residency: 1, due: 1, link: 1 };
  expect(await countKeyUsage(open(newKey, oldKey))).toMatchObject([
    { key: "new-2", state: "current", threads: 0, runs: 0 },
    { key: "old", state: "old", threads: 1, runs: 1, documents },
  ]);
  expect(await usageOf(open(newKey), "old")).toMatchObject({ state: "missing", threads: 1, documents });
  expect(await checkKeys(open(newKey), inside)).toMatchObject([
    { status: "failed", message: expect.stringContaining("old") },
  ]);
  expect(await checkKeys(open(newKey, oldKey), inside)).toMatchObject([{ status: "ok" }]);
  await expect(countKeyUsage(new MemorySaver())).rejects.toMatchObject({ code: "FailedPrecondition" });
});

test.each(["us-east-1", ""])("doctor finds a missing key from region %j without fetching content", async (region) => {
  const { store } = await setUp();
  const refuse = () => Promise.reject(new Error("fetched content"));
  const watched = overrideMethods<Saver>(store, {
    commits: refuse,
    listRuns: refuse,
    listDocuments: (query) => (/^(residency|graph)\//.test(query.prefix) ? store.listDocuments(query) : refuse()),
  });
  const checks = await checkKeys(encrypted(watched, { keys: ring(newKey) }), { ...inside, region });
  expect(checks).toMatchObject([{ status: "failed", message: expect.stringContaining("key old") }]);
});

test("everything works without the old key after a rewrap, wherever an earlier one was killed", async () => {
  for (let writesBeforeKill = 0, wasKilled = true; wasKilled; writesBeforeKill++) {
    const { ports, open, serve, chat } = await setUp();
    const both = open(newKey, oldKey);
    await deleteThread(both, "ada", { ports });
    let writes = 0;
    const countWrite = () => (writes++ < writesBeforeKill ? undefined : Promise.reject(new Error("killed")));
    const dying = overrideMethods<Saver>(both, {
      putDocument: (put) => countWrite() ?? both.putDocument(put),
      deleteDocument: (key, version) => countWrite() ?? both.deleteDocument(key, version),
    });
    wasKilled = await rewrapDocuments(dying, ports).then(
      () => false,
      () => true,
    );
    expect(await rewrapDocuments(both, ports)).toMatchObject({ busy: 0, unreadable: 0 });
    expect(await usageOf(both, "old")).toEqual({ key: "old", state: "old", threads: 0, runs: 0, documents: {} });

    const saver = open(newKey);
    const memories = longTermStore(saver, { region, ports });
    expect(await memories.search(["notes"])).toMatchObject([{ value: { likes: "green" } }]);
    await ports.advance(dayMs);
    await serve(saver, async (runs) => {
      expect(await chat(runs, "back")).toBe("Hi");
      runs.startBackgroundJobs();
      while (!(await saver.head("reports"))) await sleep(ports.timers, 1_000);
    });
    await ports.settle(erase(saver, { user: "ada" }, { ports }));
  }
});

test("a write during the rewrap wins", async () => {
  const { ports, open } = await setUp();
  const both = open(newKey, oldKey);
  const memories = longTermStore(both, { region, ports });
  const racing = overrideMethods<Saver>(both, {
    async putDocument(put) {
      if (put.key.startsWith("item/")) await memories.put(["notes"], "tea", { likes: "black" });
      await both.putDocument(put);
    },
  });
  expect(await rewrapDocuments(racing, ports)).toMatchObject({ busy: 1 });
  expect((await memories.get(["notes"], "tea"))?.value).toEqual({ likes: "black" });
});

test("leaves a schedule alone if it is due, or if it cannot be decoded", async () => {
  const { store, ports, open } = await setUp((saver) => compressed(saver, { minBytes: 200 }));
  const withoutCompression = encrypted(store, { keys: ring(newKey, oldKey) });
  expect((await rewrapDocuments(withoutCompression, ports)).unreadable).toBeGreaterThan(0);
  await ports.advance(dayMs);
  expect((await rewrapDocuments(open(newKey, oldKey), ports)).busy).toBeGreaterThan(0);
  expect((await usageOf(open(newKey), "old"))?.documents).toMatchObject({ schedule: 1, due: 1 });
});

test("forgets only the residency rules of threads that have nothing left", async () => {
  const { ports, open } = await setUp();
  const saver = open(oldKey);
  const graph = entrypoint(
    { name: "echo", checkpointer: saver, region, residency: "eu", ports },
    (text: string) => text,
  );
  for (const threadId of ["gone", "reports"]) await ports.settle(graph.invoke("Hi", { threadId }));
  await deleteThread(saver, "gone", { ports });
  // This keeps the thread's schedule.
  await saver.deleteThread("reports");
  await graph.signal("signalled", "go");
  expect(await forgetThreadRules(saver, ports)).toBe(1);
  const rules = await saver.listDocuments({ prefix: "residency/", limit: 10 });
  expect(rules.map(({ key }) => key)).toEqual(["residency/ada", "residency/reports", "residency/signalled"]);
});

test("a signal on a thread that has nothing else counts under its key, and moves to the new one in its place", async () => {
  const store = new MemorySaver();
  const open = (...keys: (typeof oldKey)[]) => encrypted(store, { keys: ring(...keys) });
  const signal = (id: string) =>
    message("t", id, { data: encodeMessage({ type: "signal", id, name: "paid", payload: id, sentAtMs: 0 }) });
  await open(oldKey).waits.send(signal("first"));
  const rotated = open(newKey, oldKey);
  await rotated.waits.send(signal("second"));
  expect(await countKeyUsage(rotated)).toMatchObject([{ threads: 1 }, { state: "old", threads: 1 }]);
  expect(await rewrapDocuments(rotated, virtualPorts())).toEqual({ rewrapped: 1, busy: 0, unreadable: 0 });
  expect(await countKeyUsage(rotated)).toMatchObject([{ threads: 1 }, { state: "old", threads: 0 }]);
  expect(await readMessages(open(newKey), "t")).toMatchObject([{ payload: "first" }, { payload: "second" }]);
});

test("keeps the outcome of a lingering task that ends during the rewrap", async () => {
  const [store, ports] = [new MemorySaver(), virtualPorts()];
  const open = (...keys: (typeof oldKey)[]) => encrypted(store, { keys: ring(...keys) });
  const aliveUntilMs = ports.clock.wallMs() + 60_000;
  const task = { type: "task", id: "ask", runId: "r", checkpointId: "c", sentAtMs: 0, aliveUntilMs } as const;
  const outcome = { result: new Uint8Array([1]) };
  for (const threadId of ["ends", "dies"])
    await open(oldKey).waits.send(message(threadId, "ask", { data: encodeMessage(task) }));
  const rotated = open(newKey, oldKey);
  const waits = overrideMethods(rotated.waits, {
    async readMail(threadId: string) {
      const mail = await rotated.waits.readMail(threadId);
      if (threadId === "ends")
        await open(oldKey).waits.replaceMessage(threadId, "ask", encodeMessage({ ...task, outcome }));
      return mail;
    },
  });
  expect(await rewrapDocuments(overrideMethods(rotated, { waits }), ports)).toMatchObject({ rewrapped: 0, busy: 2 });
  await ports.advance(60_000);
  expect(await rewrapDocuments(rotated, ports)).toMatchObject({ rewrapped: 2, busy: 0 });
  expect(await readMessages(open(newKey), "ends")).toMatchObject([{ outcome }]);
});
