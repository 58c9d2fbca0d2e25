import { expect, it } from "vitest";
import { formatMoment, labelRun, labelTask, labelWait } from "../../../src/run/api/run-labels.ts";

const nowMs = new Date(2027, 0, 4, 15).getTime();
const untilMs = new Date(2027, 2, 4, 9).getTime();

it.each([
  [{ reason: "sleep", untilMs }, "Sleeping until 4 March, 09:00"],
  [{ reason: "signal", signal: "payment" }, "Waiting for the signal payment"],
  [{ reason: "deadline", untilMs }, "Waiting for an answer until 4 March, 09:00"],
  [{ reason: "retry", untilMs }, "Waiting to retry until 4 March, 09:00"],
  [{ reason: "limit" }, "Waiting for its limit"],
  [{ reason: "unknown to this release" }, "Waiting: unknown to this release"],
  [undefined, "Waiting for an answer"],
])("labels a run that waits for %j", (waiting, label) => {
  expect(labelRun({ status: "interrupted", waiting }, nowMs)).toBe(label);
});

it("says how a wait or a task has ended", () => {
  const labels = ["ended", "timed-out", "stopped"].map((status) =>
    labelWait({ kind: "signal", signal: "paid", status }, nowMs),
  );
  expect(labels).toEqual([
    "Received the signal paid",
    "Timed out waiting for the signal paid",
    "Stopped waiting for the signal paid",
  ]);
  expect(labelTask({ status: "interrupted" }, nowMs)).toBe("Paused");
  expect(labelTask({ status: "succeeded", discarded: true }, nowMs)).toBe("Discarded");
});

it("names the day and the year only if they differ from today's", () => {
  expect(formatMoment(nowMs + 5_000, nowMs)).toBe("15:00:05");
  expect(formatMoment(new Date(2028, 2, 4, 9).getTime(), nowMs)).toBe("4 March 2028, 09:00");
  expect(formatMoment(Number.MAX_SAFE_INTEGER, nowMs)).toBe("the far future");
});
