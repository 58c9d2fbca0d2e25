import { expect, test } from "vitest";
import { turn } from "../../../adapters/_shared/turn.ts";
import { again, Batcher, type BatchOptions, holdMaxMs } from "../../../adapters/postgres/batch.ts";

/** What goes into each statement; each takes a turn, or until `answered` resolves. */
function batcher(
  lanes = 2,
  abreast = lanes,
  answered: () => Promise<void> = turn,
  more: Partial<BatchOptions<number, number>> = {},
) {
  const sent: number[][] = [];
  const alarms = new Map<() => void, number>();
  const entries = new Batcher<number, number>({
    lanes,
    abreast,
    timers: {
      after(delayMs, run) {
        alarms.set(run, delayMs);
        return () => void alarms.delete(run);
      },
    },
    entriesMax: 100,
    bytesMax: 1_000,
    queueMax: 1_000,
    line: String,
    bytes: () => 1,
    joins: () => false,
    async send(batch) {
      sent.push([...batch]);
      await answered();
      return batch;
    },
    divisible: () => false,
    ...more,
  });
  return { sent, entries, alarms };
}

/** As runs do that were dispatched together: each is some promises further than the one before. */
async function oneAfterTheOther(count: number, add: (entry: number) => Promise<number>): Promise<void> {
  const late = async (entry: number) => {
    for (let at = 0; at < entry * 3; at++) await undefined;
    return await add(entry);
  };
  await Promise.all(Array.from({ length: count }, (_, entry) => late(entry)));
}

test("those that are to stand first in their statement do, and each has its own answer", async () => {
  const { sent, entries } = batcher(1, 1, turn, { standsFirst: (entry) => entry % 2 === 0 });
  const all = [1, 2, 3, 4, 5];
  expect(await Promise.all(all.map((entry) => entries.add(entry)))).toEqual(all);
  expect(sent).toEqual([[4, 2, 1, 3, 5]]);
});

test.each([
  ["nothing waits behind them", []],
  ["others wait behind them", [3, 4]],
])("entries of a line that are to go again keep their order where %s", async (_, behind) => {
  const sent: number[][] = [];
  const later: Promise<number>[] = [];
  const { entries } = batcher(2, 2, turn, {
    line: () => "one",
    joins: () => true,
    entriesMax: 2,
    async send(batch) {
      sent.push([...batch]);
      if (sent.length === 1) later.push(...behind.map((entry) => entries.add(entry)));
      if (sent.length === 2) later.push(entries.add(5));
      await turn();
      return sent.length === 1 ? [again, again] : batch;
    },
  });
  expect(await Promise.all([entries.add(1), entries.add(2)])).toEqual([1, 2]);
  expect(await Promise.all(later)).toEqual([...behind, 5]);
  expect(sent.flat()).toEqual([1, 2, 1, 2, ...behind, 5]);
});

test("an entry that waits for a lane to go again is not lost to the next one of its line", async () => {
  const sent: number[] = [];
  let later: Promise<number> | undefined;
  const { entries } = batcher(1, 1, turn, {
    line: (entry) => (entry === 9 ? "other" : "one"),
    entriesMax: 1,
    async send(batch) {
      sent.push(...batch);
      if (batch[0] === 9) later = entries.add(2);
      await turn();
      return sent.length === 1 ? [again] : batch;
    },
  });
  expect(await Promise.all([entries.add(1), entries.add(9)])).toEqual([1, 9]);
  expect(await later).toBe(2);
  expect(sent).toEqual([1, 9, 1, 2]);
});

test("where many come those of one turn go together, and one that comes alone goes at once", async () => {
  const { sent, entries } = batcher();
  await Promise.all([1, 2, 3].map((entry) => entries.add(entry)));
  sent.length = 0;
  await oneAfterTheOther(20, (entry) => entries.add(entry));
  expect(sent.map((batch) => batch.length)).toEqual([20]);
  await entries.add(1);
  sent.length = 0;
  void entries.add(2);
  await undefined;
  expect(sent).toEqual([[2]]);
});

test.each([
  { count: 65, lanes: 2, sizes: [33, 32] },
  { count: 65, lanes: 1, sizes: [65] },
  { count: 250, lanes: 2, sizes: [100, 100, 50] },
])("$count that find $lanes lanes idle go as $sizes", async ({ count, lanes, sizes }) => {
  const { sent, entries } = batcher(lanes);
  const all = Array.from({ length: count }, (_, entry) => entry);
  expect(await Promise.all(all.map((entry) => entries.add(entry)))).toEqual(all);
  expect(sent.map((batch) => batch.length)).toEqual(sizes);
});

test.each([
  { lanes: 1, abreast: 1 },
  { lanes: 4, abreast: 3 },
])("a share is of lines: those with many entries fill the statements of $lanes lanes", async ({ lanes, abreast }) => {
  const { sent, entries } = batcher(lanes, abreast, turn, { line: (entry) => String(entry % 60), joins: () => true });
  await Promise.all(Array.from({ length: 600 }, (_, entry) => entries.add(entry)));
  expect(sent.map((batch) => batch.length)).toEqual(new Array(6).fill(100));
});

test("those who were answered together go on together, however many promises each is behind the first", async () => {
  const { sent, entries } = batcher(4, 3);
  const run = async (entry: number) => {
    for (let step = 0; step < 20; step++) {
      await entries.add(entry);
      for (let at = 0; at < entry % 7; at++) await undefined;
    }
  };
  await Promise.all(Array.from({ length: 240 }, (_, entry) => run(entry)));
  expect(sent.map((batch) => batch.length)).toEqual(new Array(60).fill(80));
});

test.each([
  { count: 80, coming: 160, sizes: [80] },
  { count: 81, coming: 159, sizes: [60, 21] },
  { count: 80, coming: 0, sizes: [32, 32, 16] },
])("$count lines with $coming on their way go as $sizes", async ({ count, coming, sizes }) => {
  const { sent, entries } = batcher(4, 4, turn, { coming: () => coming });
  await Promise.all(Array.from({ length: count }, (_, entry) => entries.add(entry)));
  expect(sent.map((batch) => batch.length)).toEqual(sizes);
});

test("runs that begin together keep their groups through steps, ends and new beginnings", async () => {
  const steps = batcher(4, 4, turn, { coming: (): number => beginnings.entries.size });
  const beginnings = batcher(2, 1, turn, { leadsTo: steps.entries });
  const lane = async (first: number) => {
    for (let run = first; run < 1_000; run += 200) {
      await beginnings.entries.add(run);
      for (let step = 0; step < 3; step++) await steps.entries.add(run);
    }
  };
  await Promise.all(Array.from({ length: 200 }, (_, first) => lane(first)));
  // Towards the end there are fewer to share.
  const sizes = (sent: number[][]) => sent.filter(([run]) => run! < 600).map((batch) => batch.length);
  // Two groups that were admitted in one statement may take a step in one, too.
  expect(new Set([...sizes(beginnings.sent), ...sizes(steps.sent)])).toEqual(new Set([50, 100]));
  expect(sizes(steps.sent).slice(-24)).toEqual(new Array(24).fill(50));
});

test("beside two statements that are stuck, a group does not wait for a backlog that is on its way", async () => {
  let coming = 0;
  const { sent, entries } = batcher(4, 4, () => new Promise(() => undefined), { coming: () => coming });
  for (let entry = 0; entry < 64; entry++) void entries.add(entry);
  await turn();
  coming = 10_000;
  for (let entry = 64; entry < 128; entry++) void entries.add(entry);
  await turn();
  expect(sent.map((batch) => batch.length)).toEqual([32, 32, 64]);
});

test("a burst of beginnings goes at once, in as few statements as it fits", async () => {
  const steps = batcher(4, 4, turn, { coming: (): number => beginnings.entries.size });
  const beginnings = batcher(2, 1, () => new Promise(() => undefined), { leadsTo: steps.entries });
  for (let entry = 0; entry < 200; entry++) void beginnings.entries.add(entry);
  await turn();
  expect(beginnings.sent.map((batch) => batch.length)).toEqual([100, 100]);
});

/** Two statements of many are in flight, and are answered when the test says so. */
async function busy() {
  const answers: (() => void)[] = [];
  const made = batcher(4, 3, () => new Promise((resolve) => answers.push(resolve)));
  for (let entry = 0; entry < 64; entry++) void made.entries.add(entry);
  await turn();
  expect(made.sent.splice(0).map((batch) => batch.length)).toEqual([32, 32]);
  void made.entries.add(100);
  await turn();
  await turn();
  expect(made.sent).toEqual([]);
  return { ...made, answers };
}

test("one that comes beside two large statements goes once either is answered", async () => {
  const { sent, answers, alarms } = await busy();
  answers[0]!();
  await turn();
  expect(sent).toEqual([[100]]);
  expect(alarms.size).toBe(0);
});

test("beside two large statements a third goes with three quarters of the least share", async () => {
  const { sent, entries } = await busy();
  for (let entry = 101; entry < 123; entry++) void entries.add(entry);
  await turn();
  expect(sent).toEqual([]);
  void entries.add(123);
  await turn();
  expect(sent.map((batch) => batch.length)).toEqual([24]);
});

test("where neither is answered it takes a free lane after a bounded time", async () => {
  const { sent, alarms } = await busy();
  expect([...alarms.values()]).toEqual([holdMaxMs]);
  for (const ring of alarms.keys()) ring();
  expect(sent).toEqual([[100]]);
});

test("a few do not wait while a lane is free", async () => {
  const { sent, entries } = batcher(4, 3, () => new Promise(() => undefined));
  for (let entry = 0; entry < 5; entry++) {
    void entries.add(entry);
    await turn();
  }
  expect(sent).toEqual([[0], [1], [2], [3]]);
});

test("beside the load that they lead to, few wait for an eighth as many, or for a bounded time", async () => {
  const { sent, entries, alarms } = batcher(2, 1, turn, { leadsTo: { load: 80 } });
  const first = Array.from({ length: 9 }, (_, entry) => entries.add(entry));
  await turn();
  expect(sent).toEqual([]);
  await Promise.all([...first, entries.add(9)]);
  expect(sent.splice(0).map((batch) => batch.length)).toEqual([10]);
  void entries.add(10);
  await turn();
  await turn();
  expect([sent, [...alarms.values()]]).toEqual([[], [holdMaxMs]]);
  for (const ring of alarms.keys()) ring();
  expect(sent).toEqual([[10]]);
});

test.each([
  ["on one line", { line: () => "one" }],
  ["too large to go together", { bytes: () => 2_000 }],
])("those %s wait for that once, and not one after the other", async (_, more) => {
  const { sent, entries, alarms } = batcher(2, 1, turn, { leadsTo: { load: 80 }, ...more });
  const all = Promise.all([1, 2, 3, 4].map((entry) => entries.add(entry)));
  await turn();
  for (const ring of [...alarms.keys()]) ring();
  await all;
  expect(sent).toEqual([[1], [2], [3], [4]]);
});

test("a batcher has a load while many of its lines wait or are in flight, and none after", async () => {
  const { entries } = batcher();
  const loadOf = async (count: number) => {
    const all = Promise.all(Array.from({ length: count }, (_, entry) => entries.add(entry)));
    await undefined;
    const { load } = entries;
    await all;
    await turn();
    return load;
  };
  expect([await loadOf(1), await loadOf(40), entries.load]).toEqual([0, 40, 0]);
});
