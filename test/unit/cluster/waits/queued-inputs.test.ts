// @isolate It measures the process's memory.
/** A coordinator's memory does not depend on the size of the inputs and settings of its queued runs. */
import { expect, test } from "vitest";
import type { RunRecord } from "../../../../src/run/run-record.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { decodeValue, encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { FeedRegistry, toFeedRun } from "../../../../src/storage/feed/feed-registry.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { SimProcess } from "../../../simulation/cluster/simulated-cluster.ts";
import { retainedMemory } from "../../../support/measure/retained-memory.ts";
import { stepsGraph, TestCluster } from "../test-cluster.ts";

const runs = 70;
const textBytes = 256 * 1024;
/** Each run has the text in its input and in its context. */
const backlogBytes = runs * 2 * textBytes;

const encodePayload = (text: string) => ({
  input: encodeValue({ log: [text] }),
  settings: encodeValue({ context: { text } }),
});
const largePayload = encodePayload("x".repeat(textBytes));

async function retainedBytes(): Promise<number> {
  const { heapUsed, arrayBuffers } = await retainedMemory();
  return heapUsed + arrayBuffers;
}

/** A cluster with one slot, whose runs wait until `open` is called. */
async function createCluster() {
  const gate = Promise.withResolvers<void>();
  const cluster = new TestCluster(stepsGraph(() => gate.promise));
  await cluster.addWorker("w", { slots: 1 });
  /** The records that have been requested singly and not yet returned, and the longest page that was listed. */
  const reads = { total: 0, inFlight: 0, maxInFlight: 0, maxPage: 0 };

  /** Like a database, this store takes no memory for payloads in this process, and returns a new copy on every read. */
  const addCoordinator = () => {
    const proc = new SimProcess(cluster.sim, "coordinator");
    const store = cluster.world.saver(proc);
    const inflate = (record: RunRecord): RunRecord => ({
      ...record,
      spec: { ...record.spec, ...structuredClone(largePayload) },
    });
    const saver = overrideMethods<Saver>(store, {
      shared: true,
      async admit(admission) {
        const admitted = await store.admit({ ...admission, spec: { ...admission.spec, ...encodePayload("x") } });
        return { ...admitted, record: inflate(admitted.record) };
      },
      async getRun(runId) {
        reads.total++;
        reads.maxInFlight = Math.max(reads.maxInFlight, ++reads.inFlight);
        const record = await store.getRun(runId).finally(() => reads.inFlight--);
        return record && inflate(record);
      },
      async listRuns(query) {
        const records = await store.listRuns(query);
        reads.maxPage = Math.max(reads.maxPage, records.length);
        return records.map(inflate);
      },
      updateRun: async (...args) => inflate(await store.updateRun(...args)),
    });
    const { coordinator } = cluster.addCoordinator({ saver, ports: proc.ports, dialer: cluster.world.dialer(proc) });
    return { coordinator, proc };
  };
  const request = (n: number, threadId = `t${n}`) =>
    cluster.request({ runId: `r${n}`, threadId, ...structuredClone(largePayload) });
  const fill = (start: (n: number) => Promise<unknown>) =>
    cluster.settle(Promise.all(Array.from({ length: runs }, async (_, n) => void (await start(n)))));
  const drain = async () => {
    gate.resolve();
    const hasSucceeded = (n: number) => cluster.runState(`r${n}`).status === "succeeded";
    await cluster.until(() => Array.from({ length: runs }).every((_, n) => hasSucceeded(n)));
    return Array.from({ length: runs }).filter((_, n) => hasSucceeded(n)).length;
  };
  return { cluster, reads, addCoordinator, request, fill, drain };
}

test.each([
  { waitsFor: "a slot", threadId: undefined },
  { waitsFor: "their thread", threadId: "t" },
])("keeps no payloads of runs that wait for $waitsFor", async ({ threadId }) => {
  const { cluster, addCoordinator, request, fill, drain } = await createCluster();
  const { coordinator } = addCoordinator();
  const { signal } = new AbortController();
  const before = await retainedBytes();
  await fill((n) => coordinator.start({ ...request(n, threadId), deadlineMs: 600_000 }, AbortSignal.any([signal])));
  await cluster.advance(3_000);
  expect((await retainedBytes()) - before).toBeLessThan(backlogBytes / 5);
  expect(await drain()).toBe(runs);
});

test("the feeds of queued runs keep no payloads", async () => {
  const { cluster, addCoordinator, request, fill } = await createCluster();
  const { coordinator } = addCoordinator();
  const feeds = new FeedRegistry(coordinator);
  const before = await retainedBytes();
  await fill(async (n) => {
    const handle = await coordinator.start({ ...request(n), events: ["values"] });
    feeds.record(toFeedRun(handle.record), { events: ["values"] }, handle);
  });
  // The first recovery sweep is still reading a page of records.
  await cluster.advance(100);
  expect((await retainedBytes()) - before).toBeLessThan(backlogBytes / 5);
  feeds.close();
});

test.each([false, true])("callers that wait for queued runs keep no payloads (encoded: %s)", async (encoded) => {
  const { cluster, addCoordinator, request, fill, drain } = await createCluster();
  const { coordinator } = addCoordinator();
  const service = new RunsService(coordinator);
  await fill((n) => coordinator.start(request(n)));
  const before = await retainedBytes();
  const callers = Array.from({ length: runs }, (_, n) =>
    Promise.all([service.wait(`r${n}`, { encoded }), service.join(`r${n}`, { encoded, events: [] }).next()]),
  );
  await cluster.advance(1_000);
  expect((await retainedBytes()) - before).toBeLessThan(backlogBytes / 5);
  expect(await drain()).toBe(runs);
  await cluster.settle(Promise.all(callers));
  service.close();
});

test("a takeover loads few payloads at a time and keeps none", async () => {
  const { cluster, reads, addCoordinator, request, fill, drain } = await createCluster();
  const first = addCoordinator();
  await fill((n) => first.coordinator.start(request(n)));
  const before = await retainedBytes();
  first.proc.kill();
  const { coordinator } = addCoordinator();
  await cluster.settle(coordinator.connect());
  expect(await cluster.until(() => coordinator.queueDepth === runs - 1)).toBe(true);
  expect((await retainedBytes()) - before).toBeLessThan(backlogBytes / 5);
  expect(reads.maxInFlight).toBeLessThanOrEqual(32);
  expect(reads.maxPage).toBeLessThanOrEqual(32);
  expect(await drain()).toBe(runs);
});

test("`join` returns the whole record, and reads it only for a run that had to wait", async () => {
  const { cluster, reads, addCoordinator, request } = await createCluster();
  const { coordinator } = addCoordinator();
  await cluster.settle(coordinator.connect());
  await cluster.advance(1_000);
  const joinedInput = async (n: number) => {
    await coordinator.start(request(n));
    return decodeValue((await coordinator.join(`r${n}`)).record.spec.input);
  };
  const input = decodeValue(largePayload.input);
  expect([await cluster.settle(joinedInput(0)), reads.total]).toEqual([input, 0]);
  expect([await cluster.settle(joinedInput(1)), reads.total]).toEqual([input, 1]);
});
