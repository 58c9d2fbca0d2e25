/** A follow-up is automatically submitted input, so it must not replace work that someone can still continue. */

import { isObject } from "../../../run/request/field-validators.ts";
import { endTimeOf, isTerminal, type RunRecord } from "../../../run/run-record.ts";
import { decodeValue } from "../../checkpoint/codec/state-codec.ts";
import type { Saver, StoredCheckpoint } from "../../checkpoint/saver.ts";
import { currentRunOf, readThreadRuns } from "../thread-runs/read-current-run.ts";

/** The `details.reason` of a follow-up run that cancelled itself, and that another will repeat. */
export const postponedReason = "postponed";
/** A pending follow-up is polled and delays retention, so it does not wait for ever for a retry. */
const retryWindowMs = 86_400_000;

/** Whether the thread's work is paused, has failed recently, or is about to be continued. */
export async function mustPostponeFollowUp(
  saver: Saver,
  head: StoredCheckpoint | undefined,
  nowMs: number,
): Promise<boolean> {
  const run = await readLatestWork(saver, head);
  if (!run) return false;
  const { state } = run;
  if (hasFailed(run)) return nowMs < endTimeOf(run) + retryWindowMs;
  return state.status !== "succeeded" && state.status !== "cancelled";
}

/**
 * Whether a follow-up without messages must be dropped because the thread's latest work failed. Starting it would replace the
 * failed turn, and a later retry would repeat that turn's tools. The agent's next turn or retry collects the results anyway.
 */
export async function mustDropFollowUp(
  saver: Saver,
  head: StoredCheckpoint | undefined,
  input: Uint8Array,
): Promise<boolean> {
  const value = decodeValue(input);
  const isEmpty =
    isObject(value) && Object.keys(value).length === 1 && Array.isArray(value.messages) && value.messages.length === 0;
  const run = isEmpty ? await readLatestWork(saver, head) : undefined;
  return run !== undefined && hasFailed(run);
}

async function readLatestWork(saver: Saver, head: StoredCheckpoint | undefined): Promise<RunRecord | undefined> {
  if (!head) return undefined;
  const { runId, threadId } = head.checkpoint;
  const writer = await saver.getRun(runId);
  if (writer && writer.spec.kind !== "update") return writer;
  // The checkpoint of a migrated run may name an ID that no longer has a record.
  return currentRunOf((await readThreadRuns(saver, threadId)).filter(({ state }) => isTerminal(state.status)));
}

function hasFailed({ state }: RunRecord): boolean {
  return state.status === "failed" || state.status === "dead";
}
