/** Builds a thread's view from its entry in the search index, its record and its last run. */

import { AgentmaticError } from "../../../errors.ts";
import type { ThreadStatus, ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import { isRefused, isRejectedAnswer } from "../../../run/chain-links.ts";
import { isPlaceholderRun } from "../../../run/lifecycle/claim-only-runs.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { loadThreadRecord } from "../../../run/store/thread-record.ts";
import { decodeBody } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import type { ThreadHit } from "../../../storage/checkpoint/search-index-interface.ts";
import { threadStatusAfter } from "../../../storage/search/scanning-index.ts";
import { readCurrentRun } from "../../../storage/waits/chain/read-chain.ts";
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
  const last =
    (lastRun && isRefused(lastRun) ? await readCurrentRun(options.saver, id) : undefined)?.spec ?? lastRun?.spec;
  return {
    threadId: id,
    status: lastRun ? await correctStatus(options, indexed, lastRun) : indexed,
    metadata: record?.metadata ?? {},
    createdAtMs,
    updatedAtMs: Math.max(createdAtMs, record?.updatedAtMs ?? 0, lastRun?.spec.createdAtMs ?? 0),
    ...(last && !isPlaceholderRun(last) ? { graph: last.graph.name, lastRunId: last.runId } : {}),
  };
}

/** The index derives a status from run records alone, which is wrong in two cases. */
async function correctStatus(options: DataOptions, indexed: ThreadStatus, lastRun: RunRecord): Promise<ThreadStatus> {
  const { threadId, kind } = lastRun.spec;
  let status = indexed;
  // A rejected answer is a failed run, but its thread is still paused.
  if (status === "error" && mayEndWithRejectedAnswer(lastRun)) {
    const current = await readCurrentRun(options.saver, threadId);
    if (current) status = threadStatusAfter(current.state.status);
  }
  // A state update can leave a paused or failed thread with nothing to run.
  if (kind === "update" && stoppedStatuses.includes(status) && (await isComplete(options, threadId))) return "idle";
  return status;
}

/** The index skips state updates and withdrawn runs, so the rejected answer may be the run before them. */
function mayEndWithRejectedAnswer(lastRun: RunRecord): boolean {
  return isRejectedAnswer(lastRun) || lastRun.spec.kind === "update" || lastRun.state.status === "cancelled";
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
