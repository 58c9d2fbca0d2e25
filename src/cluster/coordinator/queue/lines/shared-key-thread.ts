/**
 * The rules for keyed runs that share their key's thread, as release 0.7 stored them. The migration gives those runs places in the key's
 * line, but cannot move them to threads of their own: users hold their thread ID, their checkpoints build on each other's, and the hash
 * that recognizes a repeated submission covers the thread. See docs/internals/lines.md.
 */

import type { Ports } from "../../../../ports.ts";
import { isHaltedRun } from "../../../../run/errors/halting-refusals.ts";
import { reopenedState } from "../../../../run/lifecycle/pause-transitions.ts";
import { belongsTo } from "../../../../run/owner.ts";
import { buildRunSpec } from "../../../../run/request/build-run-spec.ts";
import { awaitsItsTurn, type Place, type RunRecord } from "../../../../run/run-record.ts";
import type { BoundRequest } from "../../../../run/runner-interface.ts";
import { isKeyThread } from "../../../../run/workflow-key.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";
import { readHolders } from "../../../../storage/waits/lines/line-documents.ts";
import { readWriter } from "../../../../storage/waits/thread-runs/read-writer.ts";

/** Wakes a run that waits off its thread if a crash has interrupted the transfer of its key. */
const recheckMs = 300_000;

/** Whether the run's thread, and not only the key's line, orders it among the other runs of its key. */
export function sharesKeyThread({ spec }: RunRecord): boolean {
  return isKeyThread(spec.threadId);
}

/**
 * Decides how a run waits that has not got its key. If the holder is on the same thread, the run must not wait in the line, where it would
 * occupy the thread that the holder needs to wake.
 *
 * - `shares`: the run uses the holder's key, because the thread already keeps the two apart.
 * - `leaves`: a halted run has released the thread, and this run's input would replace it.
 */
export async function decideKeyWait(
  saver: Saver,
  run: RunRecord,
  place: Place,
): Promise<"waits" | "shares" | "leaves"> {
  if (!place.isKey || !sharesKeyThread(run)) return "waits";
  const {
    spec: { threadId },
    state,
  } = run;
  const [holderId] = await readHolders(saver, place.line);
  const holder = holderId === undefined ? undefined : await saver.getRun(holderId, { omitInput: true });
  if (holder?.spec.threadId !== threadId) return "waits";
  if (state.claimSeq !== null) return "shares";
  if (state.woken || awaitsItsTurn(holder.state)) return "leaves";
  const writer = await readWriter(saver, threadId, (await saver.head(threadId))?.runId, { omitInput: true });
  return writer && isHaltedRun(writer) ? "leaves" : "shares";
}

/** Pauses an unstarted run until the line gives it the key, so that the thread is free. Returns undefined if `run` is out of date. */
export function leaveKeyThread(saver: Saver, run: RunRecord, nowMs: number): Promise<RunRecord | undefined> {
  const state = reopenedState({ ...run, state: { ...run.state, status: "interrupted" } }, nowMs);
  const pause = { ...state.pause!, dueMs: nowMs + recheckMs };
  return saver.waits.replaceRun(run, { state: { ...state, pause }, active: false });
}

/** Returns the run on the key's thread that a keyed submission repeats. The store takes it for a conflict, because the threads differ. */
export async function findRepeatedRun(
  saver: Saver,
  request: BoundRequest,
  ports: Ports,
): Promise<RunRecord | undefined> {
  const stored = request.runId && !request.transaction ? await saver.getRun(request.runId) : undefined;
  const isEqual = stored && stored.spec.inputHash === buildRunSpec(request, ports).inputHash;
  return isEqual && belongsTo(stored.spec, request.context ?? {}) ? stored : undefined;
}
