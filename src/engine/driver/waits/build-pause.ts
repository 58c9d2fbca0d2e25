/**
 * Summarizes a run's open waits as the `Pause` in its record, so that the store can wake the run without reading its checkpoint (P36). The
 * pause has the earliest due time, the topics of the messages that make it due, and whether the run keeps its thread meanwhile.
 */

import type { Ports } from "../../../ports.ts";
import { claimableName, scopeOf } from "../../../run/lifecycle/pause-transitions.ts";
import { placesOf } from "../../../run/run-places.ts";
import { currentGraph, type ResidencyRule, type RunRecord } from "../../../run/run-record.ts";
import type { Pause } from "../../../run/store/wait-store-interface.ts";
import { isKeyThread } from "../../../run/workflow-key.ts";
import type { Saver, StoredCheckpoint } from "../../../storage/checkpoint/saver.ts";
import { readChildWaitDueMs } from "../../../storage/waits/children/child-wait-due.ts";
import { resumeTopic, signalTopic } from "../../../storage/waits/messages/stored-messages.ts";
import {
  blocksInput,
  earliestDueMs,
  listAwaitedSignals,
  pendingWaits,
  selectEndedWaits,
} from "../../../storage/waits/pending-waits.ts";
import { mustWaitForStaff } from "../../../storage/waits/thread-runs/staff-requests.ts";
import { callStore } from "../../journal/infrastructure-error.ts";
import type { Mailbox } from "./mailbox.ts";

export interface PausingRun {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly record: RunRecord;
  readonly mailbox: Mailbox;
  readonly residency: ResidencyRule | undefined;
}

/** `step` has the pending writes of the checkpoint at which the run pauses. */
export async function buildPause(run: PausingRun, step: Pick<StoredCheckpoint, "writes">): Promise<Pause> {
  const { saver, ports, record, mailbox } = run;
  const waits = pendingWaits(step);
  const hasMessage = mailbox.resumes.length > 0 || selectEndedWaits(waits, mailbox.signals, 0).length > 0;
  const childrenDueMs = await callStore(ports, () => readChildWaitDueMs(saver, record.spec.threadId, waits, ports));
  const dueMs = hasMessage ? 0 : Math.ceil(Math.min(earliestDueMs(waits), childrenDueMs));
  return {
    ...(Number.isFinite(dueMs) && { dueMs: Math.max(0, dueMs) }),
    topics: [resumeTopic, ...new Set(listAwaitedSignals(waits).map(signalTopic))],
    scope: scopeOf(record.spec),
    ...(isClaimable(run) && { claimableAs: claimableName(currentGraph(record)) }),
    seen: mailbox.seen,
    // A resume that has been accepted must not lose its question to input that is queued behind it.
    holdsThread:
      waits.some(blocksInput) ||
      mailbox.resumes.length > 0 ||
      // The runs that release 0.7 left on a key's thread take their turns there.
      isKeyThread(record.spec.threadId) ||
      (await callStore(ports, () => mustWaitForStaff(saver, record, step))),
  };
}

/** False if a coordinator has to check something between the run's wake-up and its claim. */
function isClaimable({ record, residency }: PausingRun): boolean {
  const { parent, deletionMarkers, preview, maxAttempts } = record.spec;
  const needsCheck = residency ?? parent ?? deletionMarkers ?? preview ?? record.state.history.at(-1)?.needs;
  return !needsCheck && placesOf(record).length === 0 && maxAttempts > 1;
}
