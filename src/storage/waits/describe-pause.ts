/** Says what a paused run waits for. */

import type { RunWait } from "../../run/api/run-response-types.ts";
import { isWriter } from "../../run/former-records.ts";
import type { RunSummary } from "../../run/run-summary.ts";
import type { Saver } from "../checkpoint/saver.ts";
import {
  earliestWakeMs,
  listAwaitedSignals,
  pendingWaits,
  readWaitingHead,
  type WaitInterrupt,
} from "./pending-waits.ts";

const continuing: RunWait = { reason: "dispatch", message: "The wait is over, and the run continues." };

/** Returns undefined if the run is not paused. The caller must have checked the thread's residency rule. */
export async function describePause(saver: Pick<Saver, "get">, run: RunSummary): Promise<RunWait | undefined> {
  const { pause, outcome } = run.state;
  if (!pause) return undefined;
  // A reopened run stays paused while another run holds its thread.
  if (!outcome) return { reason: "thread", message: "Another run on the thread has not finished." };
  const waits = pendingWaits(await readWaitingHead(saver, run.spec.threadId)).filter(({ owner }) =>
    isWriter(run, owner),
  );
  if (waits.length > 0) return describeWaits(waits);
  // The run may have woken, and ended its waits, since its record was read.
  return outcome.isUnattended ? continuing : { reason: "answer", message: "The run waits for an answer." };
}

/** Describes the wait that runs out first. A sleep that races with signals is only their time limit. */
function describeWaits(waits: readonly WaitInterrupt[]): RunWait {
  const earliestMs = earliestWakeMs(waits);
  const { wait, node } = waits.find((candidate) => candidate.wait.untilMs === earliestMs) ?? waits[0]!;
  const race = waits.filter((other) => other.wait === wait || (raceOf(wait) && raceOf(other.wait) === raceOf(wait)));
  const signals = wait.kind === "deadline" ? [] : [...new Set(listAwaitedSignals(race))];
  const [signal] = signals;
  const kind = signal === undefined ? wait.kind : "signal";
  const { untilMs } = wait;
  const activity = {
    sleep: wait.retry ? "waits for a task's next attempt" : "sleeps",
    signal: `waits for signal ${signals.map((name) => `"${name}"`).join(" or ")}`,
    deadline: "waits for an answer",
    child: "waits for child runs",
  }[kind];
  const until = untilMs === undefined ? "" : ` until ${new Date(untilMs).toISOString()}`;
  const others = waits.length > (signal === undefined ? 1 : race.length) ? ` (first of ${waits.length} waits)` : "";
  const isStart = node === "__start__";
  const message = isStart ? `The run is delayed${until}.` : `"${node}" ${activity}${until}${others}.`;
  const reason = isStart ? "start" : kind === "sleep" && wait.retry ? "retry" : kind;
  return { reason, message, ...(untilMs === undefined ? {} : { untilMs }), ...(signal && { signal }) };
}

function raceOf({ promiseRace, race }: WaitInterrupt["wait"]): string | undefined {
  return promiseRace ?? race;
}
