import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import type { Saver } from "../saver.ts";

/** Whether the store has a run or a checkpoint of the thread. */
export async function hasRunsOrState(saver: Saver, threadId: string): Promise<boolean> {
  return (
    Boolean(await saver.head(threadId)) || (await saver.listRuns({ threadId, limit: 1, omitInput: true })).length > 0
  );
}

/** Whether the thread has unconsumed messages, readable or not. */
export async function hasMail(saver: Saver, threadId: string): Promise<boolean> {
  try {
    return (await saver.waits.readMail(threadId)).messages.length > 0;
  } catch (thrown) {
    if (isUnreadable(thrown)) return true;
    throw thrown;
  }
}
