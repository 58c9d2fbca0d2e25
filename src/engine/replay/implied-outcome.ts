/** The run's record and messages determine how a workflow's lone wait ends, so the body need not wait until that outcome is stored. */
import type { TaskAttempt } from "../scope/task-attempt.ts";
import type { Call } from "./call.ts";
import { isSleep, slotOf } from "./identity/call-names.ts";
import type { Outcome } from "./identity/call-request.ts";
import { locateInterrupt, resolveInterruptId } from "./identity/interrupt-ids.ts";

/** Returns the time of the outcome if every attempt gets the same value at that time. A schema's output may differ from the signal. */
export function findImpliedTimeMs(attempt: TaskAttempt, call: Call, outcome: Outcome): number | undefined {
  const id = findWaitId(attempt, call);
  if (id === undefined || !("value" in outcome)) return undefined;
  const { waits, resumeValues } = attempt.options.scope;
  return !call.repeat || outcome.value === resumeValues.get(id) ? waits?.find(id)?.impliedAtMs : undefined;
}

/** Every attempt must find the same salt for such an outcome. A copy of the thread has another run, and so gets another. */
export function findImpliedSalt(attempt: TaskAttempt, call: Call): string | undefined {
  const { waits, runId } = attempt.options.scope;
  const id = findWaitId(attempt, call);
  const atMs = id === undefined ? undefined : waits?.find(id)?.impliedAtMs;
  return atMs === undefined ? undefined : `${runId}@${atMs}`;
}

function findWaitId(attempt: TaskAttempt, call: Call): string | undefined {
  if (!attempt.body || !(call.repeat || isSleep(call.request))) return undefined;
  return resolveInterruptId(locateInterrupt(call.request, attempt, slotOf(call)));
}
