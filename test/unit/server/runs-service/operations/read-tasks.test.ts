/** The fixture has the stored reports of a run whose first worker was lost during the task `book`. */
import { readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { initialState } from "../../../../../src/run/lifecycle/state-transitions.ts";
import type { RunRecord, RunStatus } from "../../../../../src/run/run-record.ts";
import { listTimelineTasks } from "../../../../../src/server/runs-service/operations/tasks/read-tasks.ts";
import type { TaskWrites } from "../../../../../src/storage/checkpoint/saver.ts";

const fixture = new URL("../../../../fixtures/task-reports.json", import.meta.url);
const writes: TaskWrites[] = JSON.parse(readFileSync(fixture, "utf8")).map((write: { data: string }) => ({
  ...write,
  data: new Uint8Array(Buffer.from(write.data, "base64")),
}));

function list(stored: readonly TaskWrites[], status: RunStatus, attempt: number) {
  const history = [{ attempt: 1, worker: "lost", reason: "lost", atMs: 8_000 }];
  const run = {
    ticket: 1,
    spec: { runId: "r" },
    state: { ...initialState(null), status, attempt, history },
  } as unknown as RunRecord;
  return listTimelineTasks("", stored, { run, nowMs: 14_000 });
}

it("counts a task's attempts across workers, in whichever order the store returns its reports", () => {
  for (const stored of [writes, writes.toReversed()])
    expect(list(stored, "running", 2)).toEqual([
      { name: "download", status: "succeeded", attempts: 1, startMs: 1_000, durationMs: 40 },
      { name: "notify", status: "failed", attempts: 1, startMs: 1_040, durationMs: 5 },
      { name: "book", status: "running", attempts: 3, startMs: 9_000, durationMs: 5_000 },
    ]);
});

it.each([
  ["queued", 2],
  ["running", 2],
  ["dead", 1],
] as const)("shows the task of a lost worker as stopped while the run is %s", (status, attempt) => {
  expect(list(writes.slice(0, -1), status, attempt).at(-1)).toMatchObject({
    status: "stopped",
    attempts: 2,
    durationMs: 3_000,
  });
});
