/**
 * Decides how far a rollback goes back in a run that has paused: to its latest question, sleep or signal wait. The engine decides
 * when a parent that waits for children leaves memory, so such a pause must not change which steps are undone.
 */

import { findRollback, type Rollback } from "../../../run/lifecycle/multitask-strategies.ts";
import { noteOf, type RunRecord } from "../../../run/run-record.ts";
import { decodeBody } from "../../checkpoint/format/checkpoint-body.ts";
import { openInterrupts, pendingInterrupts, resumeValuesIn } from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { Saver, StoredCheckpoint } from "../../checkpoint/saver.ts";

/** Like `findRollback`, except that it stops at a pause. Its `runIds` then name the resumes to undo there. */
export async function findRollbackPoint(saver: Saver, record: RunRecord): Promise<Rollback | undefined> {
  const rollback = await findRollback(saver, record);
  if (!rollback) return undefined;
  const { threadId } = record.spec;
  let wakeUp: number | undefined;
  for (let id = record.state.base, isHead = true; id && id !== rollback.base; isHead = false) {
    const stored = await saver.get(threadId, "", id);
    if (!stored) break;
    const own = decodeBody(stored.checkpoint).wakeUp;
    const isDisplaced = rollback.runIds.has(stored.checkpoint.runId);
    const writer = isHead && isDisplaced ? await saver.getRun(stored.checkpoint.runId, { omitInput: true }) : undefined;
    if (writer) wakeUp = writer.state.woken?.attempt;
    const isBreakpoint = own !== wakeUp && isDisplaced;
    const kinds = listWaitKinds(stored);
    // A Command that the run has not committed yet is a pending write under the ID of its resume.
    const resumed = writer && noteOf(writer.state).resumed;
    if (kinds.length === 0 && isBreakpoint && resumed && resumed.attempt === wakeUp)
      return { base: id, runIds: new Set([resumed.id]) };
    if (kinds.length > 0 ? kinds.some((kind) => kind !== "child") : isBreakpoint)
      return { base: id, runIds: listLastDeliveries(stored) };
    // Without a wake-up, the run has paused at most at its last checkpoint.
    if (isHead && own === undefined) break;
    [id, wakeUp] = [stored.checkpoint.parentId, own];
  }
  return rollback;
}

function listWaitKinds({ writes }: StoredCheckpoint): string[] {
  const resumed = resumeValuesIn(writes);
  return [...openInterrupts(writes), ...resumed].map(({ wait }) => wait?.kind ?? "question");
}

/** Returns the IDs of the requests that have ended the checkpoint's last pause. */
function listLastDeliveries(stored: StoredCheckpoint): Set<string> {
  if (pendingInterrupts(stored).length > 0) return new Set();
  const raised = new Set(openInterrupts(stored.writes).map(({ id }) => id));
  const values = resumeValuesIn(stored.writes);
  const last = values
    .filter(({ id }) => raised.has(id))
    .sort((a, b) => (a.atMs ?? 0) - (b.atMs ?? 0))
    .at(-1);
  return new Set(last ? [last.runId] : []);
}
