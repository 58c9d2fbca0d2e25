/** Recognizes the IDs that are derived for child runs, for code that has no run record. */

export function isChildThread(threadId: string): boolean {
  return /~c[0-9a-f]{12}-\d+$/.test(threadId);
}

/** Returns `isChildThread` as a condition for SQLite and Postgres. The second half spares IDs such as `bo~conversations-1`. */
export function isChildThreadSql(column: string): string {
  return `(${column} LIKE '%~c____________-%' AND rtrim(${column}, '0123456789abcdef-') LIKE '%~')`;
}

/** A child's later runs, and follow-ups on its parent's thread, add a suffix to this ID. */
export function isFirstChildRun(runId: string): boolean {
  return /~c[\da-f]{12}-\d+$/.test(runId);
}

/** Whether a child's `followUp` started the run. */
export function isFollowUpRun(runId: string): boolean {
  return /~follow-up\d+(-\d+)?$/.test(runId);
}

/** Whether a parent raised the interrupt for one of its children. */
export function isChildQuestion(interruptId: string): boolean {
  return /\/child-[^/|]+!0$/.test(interruptId);
}

/** Whether the interrupt is a parent's wait for its children. */
export function isChildWaitId(interruptId: string): boolean {
  return /\/children!\d+$/.test(interruptId);
}
