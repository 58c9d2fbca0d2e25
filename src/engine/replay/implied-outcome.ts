/** The run's record and messages determine how a workflow's lone wait ends, so the body need not wait until that outcome is stored. */
import type { TaskAttempt } from "../scope/task-attempt.ts";
import type { Call } from "./call.ts";
import { isSleep, slotOf } from "./identity/call-names.ts";
import type { Outcome } from "./identity/call-request.ts";
import { locateInterrupt, resolveInterruptId } from "./identity/interrupt-ids.ts";

/** Returns the time of the outcome if every attempt gets the same value at that time. A schema's output may differ from the signal. */
export function findImpliedTimeMs(attempt: TaskAttempt, call: Call, outcome: Outcome): number | undefined {
  const { request, repeat } = call;
  if (!attempt.body || !("value" in outcome) || !(repeat || isSleep(request))) return undefined;
  const { waits, resumeValues } = attempt.options.scope;
  const id = resolveInterruptId(locateInterrupt(request, attempt, slotOf(call)));
  return !repeat || outcome.value === resumeValues.get(id) ? waits?.find(id)?.impliedAtMs : undefined;
}
