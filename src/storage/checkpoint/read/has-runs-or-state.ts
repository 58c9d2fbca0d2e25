import type { Saver } from "../saver.ts";

/** Whether the store has a run or a checkpoint of the thread. */
export async function hasRunsOrState(saver: Saver, threadId: string): Promise<boolean> {
  return (
    Boolean(await saver.head(threadId)) || (await saver.listRuns({ threadId, limit: 1, omitInput: true })).length > 0
  );
}
