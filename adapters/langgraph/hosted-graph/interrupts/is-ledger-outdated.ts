/**
 * Callers see the questions in the run's thread, but their answers go to the companion. In Redis Cluster either thread can go back
 * without the other (P32). A node's questions share one checkpoint and may share an ID, so only commit numbers tell them apart.
 */

import { forkLabel, invocationLabel } from "../../../../src/run/store/langgraph-write-labels.ts";
import { readClaimHolder } from "../../../../src/storage/checkpoint/langgraph/abandoned-thread-claims.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { readThreadRuns } from "../../../../src/storage/waits/thread-runs/read-current-run.ts";
import { readWriter } from "../../../../src/storage/waits/thread-runs/read-writer.ts";
import { belongsToInvocation } from "../../checkpointer/claim-run-ids.ts";
import { toStoredThreadId } from "../../codec/stored-thread-id.ts";
import type { InterruptLedger } from "./interrupt-ledger.ts";

/** Whether a failover has separated the ledger's questions from the companion's. Reads nothing if the companion is unchanged. */
export async function isLedgerOutdated(
  saver: Saver,
  threadId: string,
  { asOf, answers }: InterruptLedger,
  companionSeq: number,
): Promise<boolean> {
  if (!asOf) return false;
  const isBehind = companionSeq < asOf.seq;
  // One more commit releases the claim. Stored answers account for any others.
  if (!isBehind && (companionSeq <= asOf.seq + 1 || answers.length > 0)) return false;
  // A copy or an import renumbers its commits, and does not include the runs.
  if ((await readWriter(saver, threadId, asOf.runId))?.spec.threadId !== threadId) return false;
  return isBehind || (await hasWritesOfLostInvocation(saver, threadId, asOf.seq));
}

/** Writes by the application's own checkpointer have no holder, and do not count. */
async function hasWritesOfLostInvocation(saver: Saver, threadId: string, afterSeq: number): Promise<boolean> {
  for (const claim of await readThreadRuns(saver, toStoredThreadId(threadId))) {
    const holder = (claim.state.claimSeq ?? 0) >= afterSeq && readClaimHolder(claim);
    if (!holder) continue;
    // A run that was woken again, or submitted again under its ID, has another label.
    const run = await readWriter(saver, threadId, holder.runId);
    const labels = run ? [invocationLabel(run), forkLabel(invocationLabel(run))] : [];
    if (!labels.some((label) => belongsToInvocation(claim.spec.runId, label, threadId))) return true;
  }
  return false;
}
