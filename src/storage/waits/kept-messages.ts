/**
 * Finds the chat messages whose runs ended before they started. They were accepted, so the next turn adds them to the
 * conversation. The run records are their only copy, and so they are encrypted and erased like any other input.
 */

import { isFollowUpRun } from "../../run/child-ids.ts";
import { isObject } from "../../run/request/field-validators.ts";
import type { RunRecord, RunSpec } from "../../run/run-record.ts";
import { listThreadRuns } from "../../run/store/run-store-interface.ts";
import { decodeValue } from "../checkpoint/codec/state-codec.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { decodeSettings } from "./resumes/inherit-options.ts";
import { readThreadRuns } from "./thread-runs/read-current-run.ts";
import { readWriter } from "./thread-runs/read-writer.ts";

/** Lists the thread's runs that were cancelled or timed out. */
export async function listAbortedRuns(saver: Saver, threadId: string): Promise<RunRecord[]> {
  return (await listThreadRuns(saver, threadId, { statuses: ["cancelled", "failed"], strict: false })).filter(
    isAborted,
  );
}

/** Only a cancellation or timeout keeps the run's messages, because the input itself may have caused any other failure. */
export function isAborted({ state }: RunRecord): boolean {
  return state.status === "cancelled" || state.outcome?.error?.code === "DeadlineExceeded";
}

/**
 * Returns the submissions among `aborted` whose messages no turn has taken yet, in order.
 *
 * @param writerId The run that wrote the thread's latest checkpoint.
 */
export async function readKeptRuns(
  saver: Saver,
  aborted: readonly RunRecord[],
  writerId: string | null | undefined,
): Promise<RunRecord[]> {
  const threadId = aborted[0]?.spec.threadId;
  if (threadId === undefined) return [];
  const current = await readCurrentTurn(saver, threadId, writerId);
  const kept = selectKeptRuns(aborted, current?.ticket ?? 0);
  if (current || kept.length === 0) return kept;
  // `invoke` and `updateState` take no kept messages, so the last chat turn before them decides.
  const last = await findLastTurn(saver, await readThreadRuns(saver, threadId));
  return kept.filter(({ ticket }) => ticket > (last?.ticket ?? 0));
}

/**
 * Returns the submission whose work wrote the thread's latest checkpoint, if it is a chat turn. It has then taken the messages
 * of all earlier runs, and no later run has applied its input.
 */
export async function readCurrentTurn(
  saver: Saver,
  threadId: string,
  writerId: string | null | undefined,
): Promise<RunRecord | undefined> {
  const writer = await readWriter(saver, threadId, writerId);
  // The checkpoints of a copied thread name the runs of the original.
  return writer?.spec.threadId === threadId && turnWritesOf(writer.spec) ? writer : undefined;
}

/** Returns the newest chat turn that has applied its input. */
export async function findLastTurn(saver: Saver, runs: readonly RunRecord[]): Promise<RunRecord | undefined> {
  for (const run of runs.toSorted((a, b) => b.ticket - a.ticket))
    if (turnWritesOf(run.spec) && (await hasCommitted(saver, run))) return run;
  return undefined;
}

async function hasCommitted(saver: Saver, { spec: { threadId, runId }, state }: RunRecord): Promise<boolean> {
  if (state.outcome?.checkpointId && state.base !== undefined) return state.outcome.checkpointId !== state.base;
  // The outcome names no checkpoint if a coordinator has ended the run for a lost worker.
  return state.claimSeq !== null && (await saver.list({ threadId, runId, limit: 1 })).length > 0;
}

/** Returns the submissions after `turnTicket` whose messages are kept, in order. */
export function selectKeptRuns(aborted: readonly RunRecord[], turnTicket: number): RunRecord[] {
  return aborted
    .filter(({ ticket, spec }) => ticket > turnTicket && chatWritesOf(spec))
    .sort((a, b) => a.ticket - b.ticket);
}

/** Returns the messages and removals that a chat has submitted, or undefined for any other run. */
export function chatWritesOf(spec: RunSpec): readonly unknown[] | undefined {
  return isFollowUpRun(spec.runId) ? undefined : turnWritesOf(spec);
}

/** Also covers the follow-up of a background task, which takes kept messages although its own input is not kept. */
function turnWritesOf(spec: RunSpec): readonly unknown[] | undefined {
  if (spec.kind !== "input" || !decodeSettings(spec).chat) return undefined;
  const input = decodeValue(spec.input);
  return isObject(input) && Array.isArray(input.messages) ? input.messages : undefined;
}
