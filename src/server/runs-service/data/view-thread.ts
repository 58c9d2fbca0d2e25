/** Builds a thread's view from its entry in the search index, its record and its last run. */

import { AgentmaticError } from "../../../errors.ts";
import type { ThreadStatus, ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import { isPlaceholderRun } from "../../../run/lifecycle/claim-only-runs.ts";
import { isRejectedResume } from "../../../run/lifecycle/is-rejected-resume.ts";
import { type RunRecord, workingSinceMs } from "../../../run/run-record.ts";
import { loadThreadRecord } from "../../../run/store/thread-record.ts";
import { decodeBody } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import type { ThreadHit } from "../../../storage/checkpoint/search-index-interface.ts";
import { readCurrentRun } from "../../../storage/waits/thread-runs/read-current-run.ts";
import type { DataOptions } from "./data-options.ts";
import { readIntactRun } from "./read-intact-run.ts";

export const stoppedStatuses: readonly ThreadStatus[] = ["interrupted", "error"];

export async function viewThread(
  options: DataOptions,
  { id, status: indexed, createdAtMs, lastRunId }: ThreadHit,
): Promise<ThreadView> {
  const [record, lastRun] = await Promise.all([
    loadThreadRecord(options.saver, id),
    lastRunId === undefined ? undefined : readIntactRun(options, lastRunId, { omitInput: true }),
  ]);
  // A refused answer, state update or fork has a record, but has left the thread to the run before it.
  const isRefused = lastRun?.state.status === "failed" && (lastRun.spec.kind === "update" || isRejectedResume(lastRun));
  const last = (isRefused ? await readCurrentRun(options.saver, id) : undefined)?.spec ?? lastRun?.spec;
  return {
    threadId: id,
    status: lastRun ? await correctStatus(options, indexed, lastRun) : indexed,
    metadata: record?.metadata ?? {},
    createdAtMs,
    updatedAtMs: Math.max(createdAtMs, record?.updatedAtMs ?? 0, lastRun ? workingSinceMs(lastRun) : 0),
    ...(last && !isPlaceholderRun(last) ? { graph: last.graph.name, lastRunId: last.runId } : {}),
  };
}

/** The index goes by run records alone, but a state update can leave a paused or failed thread with nothing to run. */
async function correctStatus(options: DataOptions, indexed: ThreadStatus, { spec }: RunRecord): Promise<ThreadStatus> {
  const mayBeComplete = spec.kind === "update" && stoppedStatuses.includes(indexed);
  return mayBeComplete && (await isComplete(options, spec.threadId)) ? "idle" : indexed;
}

async function isComplete({ saver }: DataOptions, threadId: string): Promise<boolean> {
  try {
    const stored = await saver.get(threadId, "");
    if (!stored) return false;
    const { next, sends, deferred = [] } = decodeBody(stored.checkpoint);
    return next.length + sends.length + deferred.length === 0;
  } catch (thrown) {
    // A thread that cannot be decoded or decrypted must not fail a search.
    if (AgentmaticError.is(thrown, "DataLoss", "FailedPrecondition")) return false;
    throw thrown;
  }
}
