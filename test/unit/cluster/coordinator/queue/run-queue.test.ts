/** Tests the ordering, fairness and limits of the run queue, up to its full size. */
import { expect, test } from "vitest";
import type { QueueOptions } from "../../../../../src/cluster/coordinator/queue/limits.ts";
import {
  type OfferResult,
  type QueueEntryOptions,
  RunQueue,
} from "../../../../../src/cluster/coordinator/queue/run-queue.ts";
import type { Priority } from "../../../../../src/run/run-record.ts";
import { replayable } from "../../../../support/seed.ts";

const defaults: QueueEntryOptions = {
  key: "",
  priority: "normal",
  needs: "g",
  sinceMs: 0,
  hasStarted: false,
  notBeforeMs: 0,
};

/** Dequeues up to `count` runs in order. */
function take(queue: RunQueue<string>, count: number, nowMs = 0): string[] {
  const taken: string[] = [];
  queue.drain(nowMs, (item): OfferResult => {
    if (taken.length === count) return "stop";
    taken.push(item);
    return "done";
  });
  return taken;
}

test("orders started runs first, then by priority, then by age", () => {
  const queue = new RunQueue<string>();
  const add = (item: string, overrides: Partial<QueueEntryOptions>) => queue.add(item, { ...defaults, ...overrides });
  add("low", { priority: "low" });
  add("late", { sinceMs: 9 });
  add("early", { sinceMs: 3 });
  add("high", { priority: "high" });
  add("begun 1", { hasStarted: true, sinceMs: 99, priority: "low" });
  add("begun 2", { hasStarted: true, sinceMs: 50 });
  expect(take(queue, 10)).toEqual(["begun 1", "begun 2", "high", "early", "late", "low"]);
  expect(queue.size).toBe(0);
});

test("does not starve a low-priority run", () => {
  const queue = new RunQueue<string>();
  let made = 0;
  const flood = (priority: Priority) => queue.add(`${priority} ${made++}`, { ...defaults, priority, sinceMs: made });
  for (let i = 0; i < 500; i++) flood("high");
  for (let i = 0; i < 500; i++) flood("normal");
  queue.add("the low one", { ...defaults, priority: "low" });
  const before: Record<string, number> = { high: 0, normal: 0 };
  for (;;) {
    const [next] = take(queue, 1);
    if (next === "the low one") break;
    const priority = next!.split(" ")[0] as Priority;
    before[priority]!++;
    expect(before[priority]).toBeLessThanOrEqual(64);
    flood(priority);
  }
  expect(before).toEqual({ high: 64, normal: 8 });
});

test("serves keys in proportion to their shares regardless of backlog, and serves a new key promptly", async () => {
  await replayable((random) => {
    const shares: Record<string, number> = { a: 1, b: 1, c: 3, d: 2 };
    const queue = new RunQueue<string>({
      keys: Object.fromEntries(keysOf(shares).map((k) => [k, { share: shares[k]! }])),
    });
    const counts: Record<string, number> = { a: 9_000, b: 700, c: 4_000, d: 2_000 };
    const all = keysOf(counts).flatMap((key) => Array.from({ length: counts[key]! }, (_, i) => `${key} ${i}`));
    for (const item of all.sort(() => random() - 0.5)) queue.add(item, { ...defaults, key: item[0]! });
    const served: Record<string, number> = { a: 0, b: 0, c: 0, d: 0 };
    for (let turn = 0; turn < 3_500; turn++) {
      const [next] = take(queue, 1);
      served[next![0]!]!++;
      for (const key of keysOf(served)) {
        for (const other of keysOf(served)) {
          // Start-time fair queueing keeps two keys within the sum of their costs for one run.
          const difference = Math.abs(served[key]! / shares[key]! - served[other]! / shares[other]!);
          expect(difference).toBeLessThanOrEqual(1 / shares[key]! + 1 / shares[other]! + 1e-9);
        }
      }
    }
    queue.add("e 0", { ...defaults, key: "e" });
    expect(take(queue, 5)).toContain("e 0");
  });
});

const keysOf = (record: object): string[] => Object.keys(record);

test("a key earns no credit while its runs cannot be placed", () => {
  const queue = new RunQueue<string>();
  for (let i = 0; i < 200; i++) {
    queue.add(`a ${i}`, { ...defaults, key: "a", needs: "away" });
    queue.add(`b ${i}`, { ...defaults, key: "b", needs: "here" });
  }
  let left = 100;
  queue.drain(0, (item) => (item.startsWith("a") ? "keep" : left-- > 0 ? "done" : "stop"));
  const next = take(queue, 20);
  expect(next.filter((item) => item.startsWith("a")).length).toBeLessThanOrEqual(11);
});

test("enforces a key's concurrency limit and releases the next run when one ends", () => {
  const queue = new RunQueue<string>({ perKey: { concurrency: 2 } });
  for (let i = 0; i < 5; i++) queue.add(`a${i}`, { ...defaults, key: "a" });
  queue.add("unkeyed 1", defaults);
  queue.add("unkeyed 2", defaults);
  queue.add("unkeyed 3", defaults);
  expect(take(queue, 10).sort()).toEqual(["a0", "a1", "unkeyed 1", "unkeyed 2", "unkeyed 3"]);
  // A run that is requeued after a rejection or hand-off keeps its concurrency slot.
  queue.add("a1", { ...defaults, key: "a" });
  expect(take(queue, 10)).toEqual(["a1"]);
  queue.remove("a0");
  expect(take(queue, 10)).toEqual(["a2"]);
});

test("a delayed run does not block others, and nextMs gives the next wake-up time", () => {
  const queue = new RunQueue<string>({ keys: { slow: { rate: { perMinute: 60, burst: 1 } } } });
  queue.add("paused", { ...defaults, notBeforeMs: 700 });
  queue.add("s1", { ...defaults, key: "slow" });
  queue.add("s2", { ...defaults, key: "slow" });
  expect(take(queue, 10, 100)).toEqual(["s1"]);
  expect(queue.nextMs).toBe(700);
  expect(take(queue, 10, 700)).toEqual(["paused"]);
  expect(queue.nextMs).toBe(1_100);
  expect(take(queue, 10, 1_099)).toEqual([]);
  expect(take(queue, 10, 1_100)).toEqual(["s2"]);
  expect(queue.nextMs).toBeUndefined();
});

test("random operations never lose, duplicate or needlessly delay a run, or exceed a limit", async () => {
  await replayable((random) => {
    const limits = { concurrency: 3, rate: { perMinute: 600, burst: 4 } };
    const options: QueueOptions = { perKey: limits };
    const queue = new RunQueue<string>(options);
    const pick = <T>(list: readonly T[]) => list[Math.floor(random() * list.length)]!;
    const running = new Map<string, string>();
    const waiting = new Map<string, QueueEntryOptions>();
    const starts = new Map<string, number[]>();
    let nowMs = 1;
    for (let step = 0; step < 6_000; step++) {
      nowMs += random() * 40;
      const chance = random();
      if (chance < 0.5) {
        const key = pick(["", "a", "b", "c", "d"]);
        const pauses = random() < 0.1 ? nowMs + random() * 300 : 0;
        const needs = pick(["g", "h", "i"]);
        const overrides = { key, needs, priority: pick(["high", "normal", "low"] as const), notBeforeMs: pauses };
        waiting.set(`r${step}`, { ...defaults, ...overrides, sinceMs: nowMs });
        queue.add(`r${step}`, waiting.get(`r${step}`)!);
      } else if (chance < 0.8 && running.size > 0) {
        const item = pick([...running.keys()]);
        const key = running.get(item)!;
        running.delete(item);
        if (random() < 0.8) queue.remove(item);
        else {
          // Simulates a hand-off.
          waiting.set(item, { ...defaults, key, needs: "g", hasStarted: true });
          queue.add(item, waiting.get(item)!);
        }
      } else if (chance < 0.85 && waiting.size > 0) {
        const item = pick([...waiting.keys()]);
        waiting.delete(item);
        queue.remove(item);
      }
      const unavailable = pick(["g", "h", "i", "none"]);
      queue.drain(nowMs, (item) => {
        const { key, needs, hasStarted, notBeforeMs } = waiting.get(item)!;
        expect(notBeforeMs).toBeLessThanOrEqual(nowMs);
        if (needs === unavailable) return "keep";
        waiting.delete(item);
        running.set(item, key);
        if (!hasStarted) starts.set(key, [...(starts.get(key) ?? []), nowMs]);
        return "done";
      });
      expect(queue.size).toBe(waiting.size);
      for (const key of ["a", "b", "c", "d"]) {
        const held = [...running.values()].filter((other) => other === key).length;
        if (held > limits.concurrency) throw new Error(`${key} has ${held} runs on workers`);
        const begun = starts.get(key) ?? [];
        for (let first = Math.max(0, begun.length - 30); first < begun.length; first++) {
          const limit = limits.rate.burst + (nowMs - begun[first]!) * (limits.rate.perMinute / 60_000);
          if (begun.length - first > limit + 1e-6)
            throw new Error(`${key} started ${begun.length - first} runs, but the limit is ${limit}`);
        }
      }
      // A placeable run without limits may wait only for its own delay.
      for (const { key, needs, notBeforeMs } of waiting.values()) {
        if (key === "" && needs !== unavailable && notBeforeMs <= nowMs)
          throw new Error("A placeable run was left in the queue");
      }
    }
    for (; queue.size > 0 && nowMs < 1e9; nowMs += 1_000) {
      for (const item of running.keys()) queue.remove(item);
      queue.drain(nowMs, (item) => {
        expect(waiting.delete(item)).toBe(true);
        running.set(item, "");
        return "done";
      });
    }
    expect(waiting.size).toBe(0);
  });
});

/** Fills a queue with runs of many keys, a tenth of them unplaceable, and measures a drain that places one run. */
function measureDrain(runs: number): { offers: number; ageReads: number } {
  let ageReads = 0;
  // Comparing two runs by age calls `valueOf`, which lets the test count the comparisons.
  const counted = (sinceMs: number) =>
    ({
      valueOf() {
        ageReads++;
        return sinceMs;
      },
    }) as number;
  const queue = new RunQueue<number>({ perKey: { concurrency: 50 } });
  const priorities: readonly Priority[] = ["high", "normal", "low"];
  for (let i = 0; i < runs; i++) {
    const needs = i % 10 === 0 ? "away" : "here";
    queue.add(i, {
      ...defaults,
      key: `key ${i % Math.ceil(runs / 100)}`,
      priority: priorities[i % 3]!,
      needs,
      sinceMs: counted(i),
    });
  }
  let offers = 0;
  const drains = 2_000;
  ageReads = 0;
  for (let round = 0; round < drains; round++) {
    let placed: number | undefined;
    queue.drain(0, (item) => {
      offers++;
      if (item % 10 === 0) return "keep";
      if (placed !== undefined) return "stop";
      placed = item;
      return "done";
    });
    queue.remove(placed!);
    queue.add(placed!, { ...defaults, key: `key ${round}`, needs: "here", sinceMs: counted(runs + round) });
  }
  return { offers: offers / drains, ageReads };
}

test("a drain costs about the same with 100,000 queued runs as with 1,000", () => {
  const few = measureDrain(1_000);
  const many = measureDrain(100_000);
  // A drain offers the placed run, the next run, and one unplaceable run.
  expect(many.offers).toBeLessThanOrEqual(3);
  // A linear scan would give a ratio of 100.
  expect(many.ageReads / few.ageReads).toBeLessThan(5);
});
