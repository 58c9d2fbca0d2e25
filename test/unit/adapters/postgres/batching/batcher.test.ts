import { expect, test } from "vitest";
import { yieldToIo } from "../../../../../adapters/host/server/yield-to-io.ts";
import { again, Batcher, type BatchOptions } from "../../../../../adapters/postgres/batching/batcher.ts";

/** A batcher whose statements take one event-loop turn and echo their entries. */
function batcher(options: Partial<BatchOptions<number, number>> = {}) {
  const sent: number[][] = [];
  const entries = new Batcher<number, number>({
    concurrency: () => 2,
    maxEntries: 100,
    maxBytes: 1_000,
    maxQueued: 1_000,
    threadId: String,
    bytes: () => 1,
    canCombine: () => false,
    async send(batch) {
      sent.push([...batch]);
      await yieldToIo();
      return batch;
    },
    shouldSplit: () => false,
    ...options,
  });
  return { sent, entries };
}

const range = (length: number) => Array.from({ length }, (_, index) => index);

test.each([
  ["nothing waits behind them", []],
  ["others wait behind them", [3, 4]],
])("resent entries of a thread keep their order when %s", async (_, behind) => {
  const sent: number[][] = [];
  const later: Promise<number>[] = [];
  const { entries } = batcher({
    threadId: () => "one",
    canCombine: () => true,
    maxEntries: 2,
    async send(batch) {
      sent.push([...batch]);
      if (sent.length === 1) later.push(...behind.map((entry) => entries.add(entry)));
      if (sent.length === 2) later.push(entries.add(5));
      await yieldToIo();
      return sent.length === 1 ? [again, again] : batch;
    },
  });
  expect(await Promise.all([entries.add(1), entries.add(2)])).toEqual([1, 2]);
  expect(await Promise.all(later)).toEqual([...behind, 5]);
  expect(sent.flat()).toEqual([1, 2, 1, 2, ...behind, 5]);
});

test("an entry waiting to be resent stays ahead of later entries of its thread", async () => {
  const sent: number[] = [];
  let later: Promise<number> | undefined;
  const { entries } = batcher({
    concurrency: () => 1,
    threadId: (entry) => (entry === 9 ? "other" : "one"),
    maxEntries: 1,
    async send(batch) {
      sent.push(...batch);
      if (batch[0] === 9) later = entries.add(2);
      await yieldToIo();
      return sent.length === 1 ? [again] : batch;
    },
  });
  expect(await Promise.all([entries.add(1), entries.add(9)])).toEqual([1, 9]);
  expect(await later).toBe(2);
  expect(sent).toEqual([1, 9, 1, 2]);
});

test("concurrent entries share statements within the size limit, and each gets its own result", async () => {
  const { sent, entries } = batcher();
  expect(await Promise.all(range(250).map((entry) => entries.add(entry)))).toEqual(range(250));
  expect(sent.length).toBeLessThan(25);
  expect(Math.max(...sent.map((batch) => batch.length))).toBeLessThanOrEqual(100);
});

test("a blocked statement delays its own thread and no other", async () => {
  const lock = Promise.withResolvers<void>();
  const completed: number[] = [];
  const { entries } = batcher({
    threadId: (entry) => (entry === 9 ? "other" : "locked"),
    async send(batch) {
      if (batch.includes(1)) await lock.promise;
      completed.push(...batch);
      return batch;
    },
  });
  const blocked = [entries.add(1), entries.add(2)];
  await yieldToIo();
  await entries.add(9);
  lock.resolve();
  await Promise.all(blocked);
  expect(completed).toEqual([9, 1, 2]);
});

test("an entry that fails its statement does not fail the other entries", async () => {
  const { entries } = batcher({
    shouldSplit: () => true,
    send: (batch) => (batch.includes(3) ? Promise.reject(new Error("rejected")) : Promise.resolve(batch)),
  });
  const results = await Promise.all(range(6).map((entry) => entries.add(entry).catch(() => "failed")));
  expect(results).toEqual([0, 1, 2, "failed", 4, 5]);
});

test("the queue and the number of resends are limited", async () => {
  const { entries } = batcher({ maxQueued: 1, send: async () => [again] });
  const first = entries.add(1);
  await expect(entries.add(2)).rejects.toMatchObject({ code: "ResourceExhausted" });
  await expect(first).rejects.toMatchObject({ code: "Unavailable" });
});
