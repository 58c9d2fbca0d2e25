/** Repeats a removal when a concurrent change invalidates what it read. */

import { AgentmaticError } from "../../../src/errors.ts";
import { StaleReadError } from "../head/head-changes.ts";
import { retryIfRewritten } from "../history/history-reader.ts";

/** How many times an operation is attempted when concurrent changes invalidate what it read. */
export const maxConflictAttempts = 10;

/** `id` names the thread or run in error messages. */
export async function retryOnConflict<T>(id: string, work: () => Promise<T>): Promise<T> {
  for (let tries = 0; tries < maxConflictAttempts; tries++) {
    try {
      return await retryIfRewritten(id, work);
    } catch (thrown) {
      if (!(thrown instanceof StaleReadError)) throw thrown;
    }
  }
  throw new AgentmaticError(
    "Unavailable",
    `Could not delete data of thread or run ${id}: it changed concurrently ${maxConflictAttempts} times. Retry when the thread is idle.`,
  );
}
