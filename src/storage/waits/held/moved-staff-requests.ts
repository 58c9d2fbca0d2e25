/** Detects whether a later turn has taken over the request for staff at which a run paused. */

import { isStaffApproval } from "../../../run/chat/approval-request.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import { pendingInterrupts } from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../checkpoint/saver.ts";

/** An answer is stored with the checkpoint that asked, so a request that is unanswered at an earlier checkpoint has moved. */
export async function hasMovedStaffRequest(saver: Saver, { spec, state }: RunRecord): Promise<boolean> {
  const pausedAt = state.outcome?.checkpointId;
  try {
    const head = pausedAt ? await saver.head(spec.threadId) : undefined;
    if (!pausedAt || !head?.runId || head.checkpointId === pausedAt) return false;
    const [paused, writer] = await Promise.all([saver.get(spec.threadId, "", pausedAt), saver.getRun(head.runId)]);
    // `updateState` leaves the thread paused.
    return paused !== undefined && writer?.spec.kind !== "update" && pendingInterrupts(paused).some(isStaffApproval);
  } catch (thrown) {
    // A thread that cannot be decoded or decrypted must not fail a search.
    if (isUnreadable(thrown)) return false;
    throw thrown;
  }
}
