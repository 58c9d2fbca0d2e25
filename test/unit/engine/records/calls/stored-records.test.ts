/** The records of converted results and retries, as release 0.6 has stored them. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { readStoredNeeds } from "../../../../../src/cluster/coordinator/dispatch/read-stored-needs.ts";
import { capabilitiesFor } from "../../../../../src/cluster/coordinator/dispatch/tracked-run.ts";
import { CallResults } from "../../../../../src/engine/calls/tasks/task-call.ts";
import { FailureTracker } from "../../../../../src/engine/records/calls/failure-tracker.ts";
import { readRetryState } from "../../../../../src/engine/records/calls/retry-record.ts";
import { encodeJson } from "../../../../../src/storage/checkpoint/codec/state-codec.ts";
import { TestThread } from "../../replay/test-thread.ts";

const fixture = JSON.parse(
  readFileSync(new URL("../../../../fixtures/stored-task-records.json", import.meta.url), "utf8"),
);
const location = { ns: "", checkpointId: "c", taskId: "c|order/id-0", path: "order" };

test("reads a stored result with a Buffer and an array's members", () => {
  const write = { ...location, kind: "done", data: encodeJson(fixture.result, "") } as const;
  const { rows } = new CallResults(new Map([[location.taskId, write]])).find(location.taskId)!.result as {
    rows: unknown;
  };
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

test.each([
  ["a Buffer", Buffer.from("a"), true],
  ["an array's members", Object.assign([1], { count: 1 }), true],
  [
    "what only looks like a Buffer",
    [Uint8Array.of(1), '{"$am":["bytes","","buffer"]}', { $am: ["bytes", "", "buffer"] }],
    false,
  ],
])("%s keeps a run from older workers: %o", async (_, value, isNeeded) => {
  const thread = new TestThread();
  await thread.run(async (ctx) => (await ctx.task("load", () => value)) && ctx.interrupt("ok?"));
  const { runId } = (await thread.saver.head("t"))!;
  expect((await readStoredNeeds(thread, runId!)).includes("result-data")).toBe(isNeeded);
});

test("a Buffer in the input keeps a run from older workers", async () => {
  const thread = new TestThread();
  await thread.run(() => 1, Buffer.from("a"));
  const { spec } = (await thread.saver.getRun((await thread.saver.head("t"))!.runId!))!;
  expect(capabilitiesFor(spec)).toContain("result-data");
});
