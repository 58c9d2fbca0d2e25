import { expect, test } from "vitest";
import { type CheckpointBody, decodeBody, encodeBody } from "../../../src/checkpoint/body.ts";

test("each body has its own time and source, whatever was written before it", () => {
  const rest = { taken: 1, next: ["b"], sends: [], joins: {}, updates: [["a", ["count"], {}]] } as const;
  for (const time of [{ atMs: 1 }, { atMs: 2 }, {}, { atMs: 2 }]) {
    for (const source of ["loop", "input", "fork", "update"] as const) {
      const body: CheckpointBody = { source, ...time, ...rest };
      expect(decodeBody({ checkpointId: "c", body: encodeBody(body) })).toEqual(body);
    }
  }
});
