/** An answer is for the questions that were open when it was sent. Its message names them, and the worker checks that they still are. */

import { isObject } from "../../../run/request/field-validators.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import {
  needsAnswer,
  pendingInterrupts,
  readInterrupts,
  readResumeValues,
} from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { StoredCheckpoint } from "../../checkpoint/saver.ts";

/** Returns the IDs of the interrupts that a resume value names, or else of all open questions. */
export function findQuestions(head: StoredCheckpoint | undefined, answer: unknown): string[] {
  if (!head) return [];
  const raised = head.writes.filter(({ kind }) => kind === "interrupt").flatMap(readInterrupts);
  const named = isObject(answer) ? raised.filter(({ id, alias = id }) => id in answer || alias in answer) : [];
  return (named.length > 0 ? named : pendingInterrupts(head).filter(needsAnswer)).map(({ id }) => id);
}

/** Whether the run has been cancelled, or is about to be. */
export function closesQuestions({ state }: Pick<RunRecord, "state">): boolean {
  return state.status === "cancelled" || (state.cancelRequested && state.status !== "succeeded");
}

/** Whether the checkpoint already holds the values of the resume with this ID. */
export function hasDelivered(head: StoredCheckpoint | undefined, resumeId: string): boolean {
  const values = head?.writes.filter(({ kind }) => kind === "resume").flatMap(readResumeValues);
  return values?.some(({ runId }) => runId === resumeId) ?? false;
}
