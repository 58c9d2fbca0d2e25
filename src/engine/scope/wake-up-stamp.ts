import type { RunScope } from "./run-scope.ts";

/**
 * Returns a number that identifies the run and its latest wake-up or retry, and that a crash or hand-off does not change. The low 24 bits
 * are the run's ticket (its position on the thread), and the rest is the attempt that the wake-up began, or 0.
 */
export function wakeUpStamp({ ticket, wakeUp = 0 }: Pick<RunScope, "ticket" | "wakeUp">): number {
  return ticket + wakeUp * 2 ** 24;
}

/** Like `wakeUpStamp`, as text. Before the first wake-up, it is the run's ID. */
export function wakeUpId({ runId, wakeUp }: Pick<RunScope, "runId" | "wakeUp">): string {
  return wakeUp === undefined ? runId : `${runId}~${wakeUp}`;
}

/** Returns the ID under which the answers were stored that have woken the run, if any have. */
export function currentResumeId({
  runId,
  wakeUp,
  resumed,
}: Pick<RunScope, "runId" | "wakeUp" | "resumed">): string | undefined {
  if (wakeUp === undefined) return runId;
  return resumed?.attempt === wakeUp ? resumed.id : undefined;
}
