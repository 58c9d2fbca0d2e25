import fc from "fast-check";
import { expect, test } from "vitest";
import { Pages, type Row, Rows } from "../../../src/checkpoint/rows.ts";

const bytes = (max: number) => fc.uint8Array({ maxLength: max });

const row = fc
  .record({
    seq: fc.integer({ min: 1, max: 40 }),
    own: fc.dictionary(fc.constantFrom("a", "b", "__proto__", "é"), bytes(900)),
    older: fc.constantFrom([], ["c"], ["c", "d"]),
    body: fc.oneof(bytes(200), bytes(3_000)),
    atMs: fc.option(fc.integer({ min: 0, max: 2 ** 42 }), { nil: undefined }),
    hollow: fc.boolean(),
    deltas: fc.boolean(),
  })
  .map(({ seq, own, older, body, atMs, hollow, deltas }): Row => {
    const names = [...older, ...Object.keys(own)];
    const versions = Object.fromEntries(names.map((name) => [name, Object.hasOwn(own, name) ? seq : seq - 1]));
    const ids = { ns: "", checkpointId: `run.${seq}`, parentId: null, runId: "run", step: seq };
    const checkpoint = { ...ids, versions, values: own, body, ...(atMs === undefined ? {} : { atMs }) };
    return { seq, epoch: 1, checkpoint, ...(hollow ? { hollow } : {}), ...(deltas ? { deltas: { c: [1] } } : {}) };
  });

test("rows come back as they were set, whatever their size and order, and are found by their numbers", () => {
  fc.assert(
    fc.property(fc.array(fc.tuple(row, fc.boolean()), { maxLength: 60 }), (changes) => {
      const rows = new Rows(new Pages());
      const known = new Map<number, Row>();
      for (const [one, goes] of changes) {
        if (goes) {
          rows.delete(one.seq);
          known.delete(one.seq);
        } else {
          rows.set(one);
          known.set(one.seq, structuredClone(one));
          // What its writer does to it afterwards changes nothing.
          one.checkpoint.body.fill(7);
        }
      }
      expect(rows.all()).toEqual([...known.values()].sort((a, b) => a.seq - b.seq));
      for (let seq = 0; seq <= 41; seq++) {
        expect(rows.get(seq)).toEqual(known.get(seq));
        expect(rows.made(seq, `run.${seq}`)).toBe(known.has(seq));
      }
    }),
  );
});

/** How a commit differs from one that just follows the one before it. */
const turn = fc.oneof(
  { weight: 20, arbitrary: fc.constant("none") },
  fc.constantFrom("seq", "epoch", "ns", "runId", "step", "parentId", "channel", "big", "page"),
);

test("supersteps in a row come back each as it was, also after some were taken from among them", () => {
  const turns = fc.array(turn, { maxLength: 80, size: "max" });
  fc.assert(
    fc.property(turns, fc.array(fc.tuple(fc.nat(80), fc.boolean())), (all, removals) => {
      const pages = new Pages();
      const rows = new Rows(pages);
      const known = new Map<number, Row>();
      const turned: Record<string, number> = {};
      for (const [index, how] of all.entries()) {
        turned[how] = (turned[how] ?? 0) + 1;
        const times = (what: string) => turned[what] ?? 0;
        const seq = 1 + index + times("seq");
        const channel = `c${times("channel")}`;
        const checkpoint = {
          ns: `n${times("ns")}`,
          runId: `r${times("runId")}`,
          checkpointId: `id${index}`,
          parentId: how === "parentId" ? null : `id${index - 1}`,
          step: index + times("step"),
          versions: { [channel]: seq },
          values: { [channel]: Uint8Array.of(index) },
          body: new Uint8Array(how === "big" ? 3_000 : index).fill(index),
          atMs: index,
        };
        if (how === "page") pages.end = pages.page.length;
        known.set(seq, { seq, epoch: times("epoch"), checkpoint });
        rows.set(known.get(seq)!);
      }
      for (const [seq, hollow] of removals) {
        if (hollow && known.has(seq)) {
          known.set(seq, { ...known.get(seq)!, hollow });
          rows.set(known.get(seq)!);
        } else {
          known.delete(seq);
          rows.delete(seq);
        }
      }
      expect(rows.all()).toEqual([...known.values()]);
      for (let seq = 0; seq <= 100; seq++) {
        expect(rows.get(seq)).toEqual(known.get(seq));
        expect(rows.made(seq, known.get(seq)?.checkpoint.checkpointId ?? "id0")).toBe(known.has(seq));
      }
    }),
  );
});
