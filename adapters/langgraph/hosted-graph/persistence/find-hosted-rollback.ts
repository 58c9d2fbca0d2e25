import { findRollback } from "../../../../src/run/lifecycle/multitask-strategies.ts";
import type { RunRecord } from "../../../../src/run/run-record.ts";
import { forkLabel, invocationLabel } from "../../../../src/run/store/langgraph-write-labels.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { belongsToInvocation } from "../../checkpointer/claim-run-ids.ts";
import { toStoredThreadId } from "../../codec/stored-thread-id.ts";
import type { HostedRollback } from "./attempt-saver.ts";

const pageSize = 20;

/**
 * Finds where a run with `whenBusy: "rollback"` starts, or returns undefined if it displaced nothing. It searches the
 * companion thread, because the displaced runs may have started from a checkpoint that was not published yet. Only
 * the latest invocation of a displaced run is discarded, so that the thread returns to that run's last pause.
 */
export async function findHostedRollback(saver: Saver, record: RunRecord): Promise<HostedRollback | undefined> {
  const rollback = await findRollback(saver, record);
  if (!rollback) return undefined;
  const displaced = await Promise.all([...rollback.runIds].map((runId) => saver.getRun(runId)));
  const labels = displaced.flatMap((run) => (run ? [invocationLabel(run)] : []));
  const { threadId } = record.spec;
  const discarded = [...labels, invocationLabel(record)].flatMap((label) => [label, forkLabel(label)]);
  for (let cursor = {}; ; ) {
    const page = await saver.list({ threadId: toStoredThreadId(threadId), limit: pageSize, ...cursor });
    const kept = page.find(
      ({ checkpoint }) => !discarded.some((label) => belongsToInvocation(checkpoint.runId, label, threadId)),
    );
    if (kept || page.length < pageSize) return { labels, checkpointId: kept?.checkpoint.checkpointId ?? null };
    cursor = { before: page.at(-1)!.checkpoint.checkpointId };
  }
}
