/** Detects whether a chat has changed, without reading its checkpoint. */

import type { RunRecord } from "../../../run/run-record.ts";
import { eachRun, listThreadRuns, maxRunsPerQuery, type RunStore } from "../../../run/store/run-store-interface.ts";
import { readLastAdmitted } from "../../../storage/waits/thread-runs/read-current-run.ts";
import { hash } from "../../../util/string-hash.ts";
import type { OpenThread } from "../../state-graph/compiled-graph.ts";

/**
 * Returns a value that changes whenever the thread's history does, or undefined while a run is about to execute or is
 * executing. A history changes only through a commit, or through the status of a run.
 */
export async function readRevision(
  { saver }: OpenThread,
  threadId: string,
  isStaff: boolean,
): Promise<string | undefined> {
  const [head, last] = await Promise.all([saver.head(threadId), readLastAdmitted(saver, threadId)]);
  const runs = last ? [last] : await listUnsuccessfulRuns(saver, threadId);
  // These are read last, so that every run above had ended before the conversation is read.
  const query = {
    threadId,
    statuses: ["queued", "running", "interrupted"],
    omitInput: true,
    limit: maxRunsPerQuery,
  } as const;
  for await (const run of eachRun(saver, query)) {
    if (run.active && !run.state.pause) return undefined;
    runs.push(run);
  }
  return hash(JSON.stringify([head, runs.map(({ ticket, state }) => [ticket, state.status]), isStaff]));
}

/** Any other run ends with a commit, which changes the thread's head. */
function listUnsuccessfulRuns(store: RunStore, threadId: string): Promise<RunRecord[]> {
  return listThreadRuns(store, threadId, { statuses: ["cancelled", "failed", "dead"], strict: false });
}
