/** Decides what happens to a new run whose thread has a paused one. */

import { AgentmaticError } from "../../errors.ts";
import { needsAppError } from "../../run/errors/needs-app-error.ts";
import type { RunRecord, RunSpec } from "../../run/run-record.ts";
import type { WhenBusy } from "../../run/runner-interface.ts";
import { liveRuns } from "../../run/store/run-store-interface.ts";
import type { Saver, StoredCheckpoint } from "../checkpoint/saver.ts";
import { readPausedRun } from "./end-replaced-run.ts";
import { resumeTopic } from "./messages/stored-messages.ts";
import { blocksInput, pendingWaits, readWaitingHead, type WaitInterrupt } from "./pending-waits.ts";
import { findBlockingStaffRequest } from "./thread-runs/staff-requests.ts";
import { asksOnlyForChildren, waitingError } from "./thread-runs/waiting-thread.ts";

/** Admission enforces this on a thread that is known to wait. Any number of runs can be accepted behind one that pauses only later. */
export const maxHeldRuns = 500;
/** How long an admission may take to occupy a thread that it has freed. */
const reclaimDelayMs = 5_000;

/** A pause that the new run must not silently discard. */
export interface BlockingPause {
  readonly paused: RunRecord;
  readonly step: StoredCheckpoint;
  readonly wait: WaitInterrupt;
}

export async function readBlockingPause(saver: Saver, spec: RunSpec): Promise<BlockingPause | undefined> {
  const writerId = (await saver.head(spec.threadId))?.runId;
  if (!writerId) return undefined;
  const writer = await saver.getRun(writerId, { omitInput: true });
  // This spares a long conversation the read of its runs and its state at every message.
  if (writer && writer.spec.kind !== "update" && !writer.state.pause) return undefined;
  const paused = writer?.state.pause ? writer : await readPausedRun(saver, spec.threadId);
  return await readBlockingWait(saver, spec, paused);
}

async function readBlockingWait(
  saver: Saver,
  spec: RunSpec,
  paused: RunRecord | undefined,
): Promise<BlockingPause | undefined> {
  const step = paused && !paused.state.cancelRequested && (await readWaitingHead(saver, spec.threadId));
  if (!step || paused.spec.threadId !== spec.threadId) return undefined;
  const waits = pendingWaits(step);
  const wait =
    spec.kind === "update" ? waits[0] : (waits.find(blocksInput) ?? findBlockingStaffRequest(spec, paused.spec, step));
  return wait && { paused, step, wait };
}

/** Gives a blocking pause its thread back, so that the new run queues behind it or displaces it, instead of failing under its claim. */
export async function makePauseHoldThread(saver: Saver, spec: RunSpec): Promise<void> {
  // This delays each message of a chat, so it takes one round trip unless the thread has a paused run.
  const paused = await readPausedRun(saver, spec.threadId);
  if (paused && !paused.active && (await readBlockingWait(saver, spec, paused))) await setActive(saver, paused, true);
}

/**
 * Checks a run that has found its thread busy. Returns true if it has freed the thread, because the run may replace its pause.
 *
 * @throws `ThreadBusy` if the run has not asked to be held, and `ResourceExhausted` if the thread holds too many.
 */
export async function checkBusyThread(
  saver: Saver,
  spec: RunSpec,
  whenBusy: WhenBusy,
  hasOnlyCheckpointer = false,
): Promise<boolean> {
  const found = await readBlockingPause(saver, spec);
  const blocking = found?.paused.active ? found : undefined;
  if (!blocking && whenBusy !== "hold") return false;
  // Only an app runs the children, so the run would wait for ever.
  if (hasOnlyCheckpointer && spec.kind !== "update" && pendingWaits(blocking?.step).some(({ wait }) => wait.children))
    throw needsAppError("A thread that waits for child runs");
  const queued = await countQueuedRuns(saver, spec.threadId);
  // A run that finds others in line joins them.
  const isHeld =
    spec.kind !== "update" && (whenBusy === "hold" || (whenBusy === "enqueue" && queued > 0 && spec.kind === "input"));
  if (blocking && !isHeld) {
    // Freeing the thread would start its held runs first.
    if (queued > 0 || !mayReplace(spec, blocking)) throw waitingError(spec, blocking.wait, blocking.paused.spec.runId);
    await setActive(saver, withReclaimTime(blocking.paused, spec), false);
    return true;
  }
  if (queued < maxHeldRuns) return false;
  const text = `Thread ${spec.threadId} already holds ${queued} queued runs. Cancel some, or submit this run later.`;
  throw new AgentmaticError("ResourceExhausted", text, { details: { limit: "held-runs" } });
}

/** A fork leaves the waiting branch behind. Whether input may replace the question of a child is decided under its claim. */
function mayReplace({ kind, fromCheckpointId }: RunSpec, { step }: BlockingPause): boolean {
  if (fromCheckpointId !== undefined && fromCheckpointId !== step.checkpoint.checkpointId) return true;
  return kind === "resume" || (kind === "input" && asksOnlyForChildren(step));
}

/**
 * A signal to the thread wakes only its active run. If the new run is refused or never stored, the paused run must therefore wake by
 * itself, to take its thread back.
 */
function withReclaimTime(paused: RunRecord, { createdAtMs }: RunSpec): RunRecord {
  const { pause } = paused.state;
  if (!pause?.topics.some((topic) => topic !== resumeTopic)) return paused;
  const dueMs = Math.min(pause.dueMs ?? Number.POSITIVE_INFINITY, Math.ceil(createdAtMs) + reclaimDelayMs);
  return { ...paused, state: { ...paused.state, pause: { ...pause, dueMs } } };
}

/** Counts the runs that are held, or may yet be. */
async function countQueuedRuns(saver: Saver, threadId: string): Promise<number> {
  let count = 0;
  for await (const { state } of liveRuns(saver, threadId, { omitInput: true }))
    if (!state.woken && !state.pause) count++;
  return count;
}

/** Does nothing if the run has changed. The check under the new run's claim then applies. */
async function setActive(saver: Saver, paused: RunRecord, active: boolean): Promise<void> {
  await saver.waits.replaceRun(paused, { state: { ...paused.state, revision: paused.state.revision + 1 }, active });
}
