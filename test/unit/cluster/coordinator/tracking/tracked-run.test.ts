import { expect, test } from "vitest";
import { BacklogStats } from "../../../../../src/cluster/coordinator/tracking/backlog-stats.ts";
import { TrackedRun } from "../../../../../src/cluster/coordinator/tracking/tracked-run.ts";
import { AgentmaticError } from "../../../../../src/errors.ts";
import { initialState } from "../../../../../src/run/lifecycle/state-transitions.ts";
import type { RunRecord } from "../../../../../src/run/run-record.ts";

const record: RunRecord = {
  spec: {
    runId: "r",
    threadId: "t",
    kind: "input",
    graph: { name: "g", version: "1" },
    input: new Uint8Array(),
    inputHash: "",
    correlationId: "r",
    maxSteps: 0,
    maxAttempts: 5,
    createdAtMs: 0,
  },
  state: initialState("coordinator"),
  ticket: 1,
  active: true,
  headSeq: 0,
};

test("a run waits until it is its thread's active run, and counts once in the backlog", () => {
  const backlog = new BacklogStats();
  const run = new TrackedRun({ ...record, active: false }, backlog);
  run.enqueue(0);
  expect([run.phase, backlog.waiting]).toEqual(["waiting", 1]);
  run.updateRecord(record);
  run.enqueue(0);
  expect([run.phase, backlog.waiting]).toEqual(["queued", 1]);
});

test("a late transition does not revive an ended run", async () => {
  const backlog = new BacklogStats();
  const run = new TrackedRun(record, backlog);
  run.fail(new AgentmaticError("Unavailable", "closed"));
  run.startReconciling(0);
  run.enqueue(0);
  expect([run.phase, backlog.waiting]).toEqual(["ended", 0]);
  await expect(run.end).rejects.toMatchObject({ code: "Unavailable" });
});

test("handles share one getter for `end`, and a copy of a handle keeps its own run's", () => {
  const runs = [new TrackedRun(record, new BacklogStats()), new TrackedRun(record, new BacklogStats())];
  const handles = runs.map((run) => run.subscribe([]));
  for (const [index, handle] of handles.entries()) expect({ ...handle }.end).toBe(runs[index]!.end);
  const [first, second] = handles.map((handle) => Object.getOwnPropertyDescriptor(handle, "end")?.get);
  expect(first).toBe(second);
});
