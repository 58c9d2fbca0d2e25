import { describe, expect, it } from "vitest";
import { applySplice, spliceBetween } from "../../../../../src/storage/checkpoint/deltas/list-deltas.ts";
import { replayable } from "../../../../support/seed.ts";

type Item = { readonly at: number };

describe("a splice between two lists", () => {
  it("turns the old list into the new one and includes rewritten items", () =>
    replayable((random) => {
      const randomInt = (bound: number) => Math.floor(random() * bound);
      let splices = 0;
      for (let round = 0; round < 2_000; round++) {
        const before: Item[] = Array.from({ length: randomInt(60) }, (_, at) => ({ at }));
        const after = before.slice();
        after.splice(
          randomInt(after.length + 1),
          randomInt(4),
          ...Array.from({ length: randomInt(4) }, (_, at) => ({ at: -at })),
        );
        const written = new Set<Item>(after.filter(({ at }) => at <= 0 && random() < 0.5));
        for (let count = random() < 0.3 ? 12 : randomInt(3); count > 0 && after.length > 0; count--)
          written.add(after[randomInt(after.length)]!);
        const splice = spliceBetween(before, after, written);
        if (!splice) continue;
        splices++;
        const list: unknown[] = before.slice();
        applySplice(list, splice);
        expect(list.length).toBe(after.length);
        expect(list.every((item, at) => item === after[at])).toBe(true);
        const [start, , added] = splice;
        const unchanged = after.filter((_, at) => at < start || at >= start + added.length);
        expect(unchanged.some((item) => written.has(item))).toBe(false);
        // The splice is minimal: it starts with an unchanged item only if that item was rewritten.
        if (added.length > 0 && start < before.length && before[start] === added[0]) {
          expect(written.has(added[0] as Item)).toBe(true);
        }
      }
      expect(splices).toBeGreaterThan(500);
    }));

  it("compares items with Object.is", () => {
    expect(spliceBetween([1, 0, 2], [1, -0, 2], new Set())).toEqual([1, 1, [-0]]);
    expect(spliceBetween([1, Number.NaN], [1, Number.NaN, 2], new Set())).toEqual([2, 0, [2]]);
  });

  it("can insert more items than a function call accepts as arguments", () => {
    const list: unknown[] = Array.from({ length: 1_000 }, (_, at) => at);
    const added = Array.from({ length: 500_000 }, (_, at) => -at);
    applySplice(list, [10, 5, added]);
    expect(list.length).toBe(1_000 - 5 + added.length);
    expect([list[9], list[10], list[500_009], list[500_010], list.at(-1)]).toEqual([9, -0, -499_999, 15, 999]);
  });

  it("is undefined if more than half of the list is new", () => {
    expect(spliceBetween([1, 2, 3], [4, 5, 6], new Set())).toBeUndefined();
    expect(spliceBetween([], [{}, {}], new Set())).toBeUndefined();
  });
});
