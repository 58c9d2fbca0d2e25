/** The records of converted results and retries, as release 0.6 has stored them. */

import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { FailureTracker } from "../../../../../src/engine/records/calls/failure-tracker.ts";
import { readRetryState } from "../../../../../src/engine/records/calls/retry-record.ts";
import { decodeCall } from "../../../../../src/engine/scope/step-calls.ts";
import { encodeJson } from "../../../../../src/storage/checkpoint/codec/state-codec.ts";

const fixture = JSON.parse(
  readFileSync(new URL("../../../../fixtures/stored-task-records.json", import.meta.url), "utf8"),
);
const location = { ns: "", checkpointId: "c", taskId: "c|order/id-0", path: "order" };

test("reads a stored result with a Buffer and an array's members", () => {
  const { rows } = decodeCall(encodeJson(fixture.result, "")).result as { rows: unknown };
  expect(rows).toStrictEqual([{ picture: Buffer.from([1, 2]) }]);
  expect(rows).toHaveProperty("count", 3);
});

test("reads a stored retry", () => {
  const write = {
    ...location,
    taskId: `${location.taskId}~retry`,
    kind: "error",
    data: encodeJson(fixture.retry, ""),
  } as const;
  expect(readRetryState(new FailureTracker([write]), location)).toMatchObject({
    attempts: 2,
    untilMs: 1_700_000_041_000,
    pauses: true,
  });
});
