/** Recognizes the IDs that are derived for child runs, for code that has no run record. */

/** Matches the same IDs as `isChildThread`, with SQL's `LIKE`. */
export const childThreadPattern = "%~c____________-%";

export function isChildThread(threadId: string): boolean {
  return /~c.{12}-/su.test(threadId);
}

/** Whether a child's `followUp` started the run. */
export function isFollowUpRun(runId: string): boolean {
  return /~follow-up\d+$/.test(runId);
}

/** Whether a parent raised the interrupt for one of its children. */
export function isChildQuestion(interruptId: string): boolean {
  return /\/child-[^/|]+!0$/.test(interruptId);
}
