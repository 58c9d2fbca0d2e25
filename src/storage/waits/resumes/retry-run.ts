/** Retries a failed run from its last checkpoint, or from its input if it has none. */

import { refuseRetry } from "../../../run/errors/retry-refusals.ts";
import { writerIdsOf } from "../../../run/former-records.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { isTerminal, noteOf, type RunRecord } from "../../../run/run-record.ts";
import type { ThreadHead } from "../../../run/store/thread-claim-types.ts";
import { readPublishedDetails } from "../../checkpoint/format/hosted-graph-checkpoint-copy.ts";
import type { Saver, StoredCheckpoint } from "../../checkpoint/saver.ts";
import { encodeMessage, resumeTopic, type StoredResume } from "../messages/stored-messages.ts";
import { readCurrentRun } from "../thread-runs/read-current-run.ts";
import { type ReopeningHost, type ReopenOptions, reopenRun } from "./reopen-run.ts";

/** What a retry applies instead of just continuing, such as the calls to discard. Only simultaneous equal retries share an `id`. */
export type RetryInstruction = Pick<StoredResume, "id" | "kind" | "input" | "fromCheckpointId">;

export interface RetryPlan extends Pick<ReopenOptions, "repair"> {
  /** Whether the run continues at the thread's current checkpoint. Otherwise it applies its input again. */
  readonly continuesHead: boolean;
  readonly instruction?: RetryInstruction | undefined;
}

/** Throws `FailedPrecondition` if the thread has advanced since the run. It reads no state, so any region may call it. */
export async function planPlainRetry(saver: Saver, run: RunRecord): Promise<RetryPlan> {
  const { runId, threadId, kind, fromCheckpointId } = run.spec;
  const last = await readLastCheckpoint(saver, run);
  const head = last && (await saver.head(threadId));
  if (last && head?.checkpointId !== last.checkpointId && !(head && (await hasContinuedFrom(saver, run, head)))) {
    const text = `its thread has newer checkpoints. Instead, fork it from checkpoint ${last.checkpointId}`;
    throw refuseRetry("thread-advanced", text);
  }
  const resumesHead = !last && kind === "resume" && fromCheckpointId === undefined;
  const current = resumesHead ? await readCurrentRun(saver, threadId) : undefined;
  if (current && current.spec.runId !== runId && current.ticket > run.ticket && isTerminal(current.state.status))
    throw refuseRetry("thread-advanced", `run ${current.spec.runId} has continued its thread since`);
  return { continuesHead: last !== undefined || resumesHead };
}

/** Whether the run has woken on a state update, and ended before its next checkpoint. */
async function hasContinuedFrom(saver: Saver, { state }: RunRecord, head: ThreadHead): Promise<boolean> {
  if (!state.woken || !head.runId) return false;
  if (state.outcome?.checkpointId) return state.outcome.checkpointId === head.checkpointId;
  // An end that a coordinator has stored names no checkpoint.
  const writer = (await saver.getRun(head.runId, { omitInput: true }))?.spec;
  return writer?.kind === "update" && writer.createdAtMs <= state.woken.atMs;
}

/** Returns the newest checkpoint that the run has committed. */
export async function readLastCheckpoint(
  saver: Saver,
  run: RunRecord,
): Promise<StoredCheckpoint["checkpoint"] | undefined> {
  for (const runId of writerIdsOf(run).toReversed()) {
    const [newest] = await saver.list({ threadId: run.spec.threadId, runId, limit: 1 });
    // An adopted LangGraph.js checkpoint is older than the run, and does not contain its input.
    if (newest && !readPublishedDetails(newest.checkpoint)?.adopted) return newest.checkpoint;
  }
  return undefined;
}

/**
 * Reopens the run, and returns its record. Returns undefined if the run has changed since it was read, as by a simultaneous retry.
 * The caller must have checked residency, and must get a coordinator to begin the run.
 *
 * @param plan Default: a plain retry.
 */
export async function retryRun(
  host: ReopeningHost,
  run: RunRecord,
  options: Pick<ReopenOptions, "coordinator" | "version" | "spec">,
  plan?: RetryPlan,
): Promise<RunRecord | undefined> {
  const { continuesHead, instruction, repair } = plan ?? (await planPlainRetry(host.saver, run));
  const messageKey = instruction && (await sendInstruction(host, run, instruction));
  return await reopenRun(host, run, { ...options, messageKey, repair, mayQueue: !continuesHead });
}

/** Whether the run's latest retry had the instruction with this ID. */
export function wasRetriedWith({ state }: RunRecord, instructionId: string): boolean {
  return noteOf(state).reopened?.messageKey === instructionKey(instructionId);
}

function instructionKey(id: string): string {
  return hashJson(id, 32);
}

async function sendInstruction(
  { saver, ports }: ReopeningHost,
  { spec: { runId, threadId }, state: { status, outcome } }: RunRecord,
  instruction: RetryInstruction,
): Promise<string> {
  const [key, atMs] = [instructionKey(instruction.id), ports.clock.wallMs()];
  const ending = { status, outcome } as NonNullable<StoredResume["ending"]>;
  const data = encodeMessage({ ...instruction, type: "resume", runId, sentAtMs: atMs, ending });
  await saver.waits.send({ threadId, key, topic: resumeTopic, data, atMs, ignoresLimits: true });
  return key;
}
