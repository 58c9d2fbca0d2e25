/**
 * Saves a round trip to the store after a wake-up. A workflow's body normally gets an outcome only once it is stored, because its time and
 * its salt (the seed of the body's next random values) would differ in another attempt.
 *
 * If a wake-up ends the only open wait, both are derived from the wake-up's time in the run's record instead. Every attempt then computes
 * the same outcome, so the body continues at once, and `DeferredWrite` stores the outcome with the next write.
 */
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
