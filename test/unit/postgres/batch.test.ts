import { expect, test } from "vitest";
import { turn } from "../../../adapters/_shared/turn.ts";
import { Batcher } from "../../../adapters/postgres/batch.ts";

/** What goes into each statement; each takes a turn. */
function batcher(lanes = 2) {
  const sent: number[][] = [];
  const entries = new Batcher<number, number>({
    lanes,
    entriesMax: 100,
    bytesMax: 1_000,
    queueMax: 1_000,
    line: String,
    bytes: () => 1,
    joins: () => false,
    async send(batch) {
      sent.push([...batch]);
      await turn();
      return batch;
    },
    divisible: () => false,
  });
  return { sent, entries };
}

/** As runs do that were dispatched together: each is some promises further than the one before. */
async function oneAfterTheOther(count: number, add: (entry: number) => Promise<number>): Promise<void> {
  const late = async (entry: number) => {
    for (let at = 0; at < entry * 3; at++) await undefined;
    return await add(entry);
  };
  await Promise.all(Array.from({ length: count }, (_, entry) => late(entry)));
}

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
