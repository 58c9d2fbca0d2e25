import { expect, test } from "vitest";
import {
  type CheckpointBody,
  decodeBody,
  encodeBody,
} from "../../../../../src/storage/checkpoint/format/checkpoint-body.ts";

test("a checkpoint body keeps its time and source", () => {
  const rest = { taken: 1, next: ["b"], sends: [], joins: {}, updates: [["a", ["count"], {}]] } as const;
  for (const time of [{ atMs: 1 }, { atMs: 2 }, {}, { atMs: 2 }]) {
    for (const source of ["loop", "input", "fork", "update"] as const) {
      const body: CheckpointBody = { source, ...time, ...rest };
      expect(decodeBody({ checkpointId: "c", body: encodeBody(body) })).toEqual(body);
    }
  }
});

test("an update that cannot be stored is dropped, while Send arguments keep their types", () => {
  const sends = [{ node: "b", args: new Map([[1n, new Date(0)]]) }];
  const body = encodeBody({
    source: "loop",
    taken: 1,
    next: [],
    sends,
    joins: {},
    updates: [["a", [], { count: () => 1 }]],
  });
  expect(decodeBody({ checkpointId: "c", body })).toMatchObject({ sends, updates: null });
});

test("updates are dropped if they would push the body over the size limit", () => {
  // Each character takes three bytes, so the updates exceed 16 MiB only once they are encoded.
  const update = ["count", [], { words: "語".repeat(3_000_000) }] as const;
  const body = encodeBody({ source: "loop", taken: 1, next: ["b"], sends: [], joins: {}, updates: [update, update] });
  expect(decodeBody({ checkpointId: "c", body })).toMatchObject({ next: ["b"], updates: null });
});
