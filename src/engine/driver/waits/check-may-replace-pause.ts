/** Decides, under the run's claim, whether input or a state update may proceed on a thread that a paused run has released. */

import { AgentmaticError } from "../../../errors.ts";
import { isFollowUpRun } from "../../../run/child-ids.ts";
import type { RunSpec } from "../../../run/run-record.ts";
import type { Saver, StoredCheckpoint } from "../../../storage/checkpoint/saver.ts";
import { mustPostponeFollowUp, postponedReason } from "../../../storage/waits/children/follow-up-postponement.ts";
import { readPausedRun } from "../../../storage/waits/end-replaced-run.ts";
import { blocksInput, pendingWaits } from "../../../storage/waits/pending-waits.ts";
import { findBlockingStaffRequest } from "../../../storage/waits/thread-runs/staff-requests.ts";
import { asksOnlyForChildren, waitingError } from "../../../storage/waits/thread-runs/waiting-thread.ts";
import { callStore } from "../../journal/infrastructure-error.ts";
import type { RunScope } from "../../scope/run-scope.ts";

/** Throws `ThreadBusy` if the run would silently discard a wait, a request for staff, or children that are still working. */
export async function checkMayReplacePause(
  saver: Saver,
  spec: RunSpec,
  head: StoredCheckpoint | undefined,
  { ports, cancellation, childRuns }: RunScope,
  validateInput: () => Promise<void>,
): Promise<void> {
  if (spec.displaces) return;
  // A follow-up must not replace a question.
  if (
    isFollowUpRun(spec.runId) &&
    (await callStore(ports, () => mustPostponeFollowUp(saver, head, ports.clock.wallMs())))
  ) {
    const text = "the follow-up was postponed, because its thread has unfinished work";
    cancellation.stop(new AgentmaticError("Cancelled", text, { details: { reason: postponedReason } }));
    cancellation.throwIfStopped();
  }
  if (!head?.writes.some(({ kind }) => kind === "interrupt")) return;
  const paused = await callStore(ports, () => readPausedRun(saver, spec.threadId));
  if (!paused || paused.state.cancelRequested) return;
  const waits = pendingWaits(head).filter((wait) => spec.kind === "update" || blocksInput(wait));
  const blocking = waits[0] ?? (spec.kind !== "update" && findBlockingStaffRequest(spec, paused.spec, head));
  if (!blocking) return;
  if (spec.kind !== "update" && asksOnlyForChildren(head)) {
    // Invalid input replaces nothing.
    await validateInput();
    const awaited = waits.flatMap(({ wait }) => wait.children!);
    if (await childRuns?.discardQuestions?.(paused.spec.runId, awaited)) return;
  }
  throw waitingError(spec, blocking, paused.spec.runId);
}
