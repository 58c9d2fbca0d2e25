/** An answer is for the questions that were open when it was sent. Its message names them, and the worker checks that they still are. */

import { isStaffApproval } from "../../../run/chat/approval-request.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { noteOf, type RunRecord } from "../../../run/run-record.ts";
import { decodeBody } from "../../checkpoint/format/checkpoint-body.ts";
import {
  interruptsIn,
  needsAnswer,
  pendingInterrupts,
  resumeRecordsIn,
} from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { Saver, StoredCheckpoint } from "../../checkpoint/saver.ts";
import { readCurrentRun } from "../thread-runs/read-current-run.ts";

/** Returns the IDs of the interrupts that a resume value names, or else of all open questions. */
export function findQuestions(head: StoredCheckpoint | undefined, answer: unknown): string[] {
  if (!head) return [];
  const raised = interruptsIn(head.writes);
  const named = isObject(answer) ? raised.filter(({ id, alias = id }) => id in answer || alias in answer) : [];
  return (named.length > 0 ? named : pendingInterrupts(head).filter(needsAnswer)).map(({ id }) => id);
}

/** Whether the run has been cancelled, or is about to be. Cancelling one of its resumes only withdraws that answer. */
export function closesQuestions({ state }: Pick<RunRecord, "state">): boolean {
  if (state.woken && state.woken.attempt === noteOf(state).withdrawnAttempt) return false;
  return state.status === "cancelled" || (state.cancelRequested && state.status !== "succeeded");
}

interface ShownInterrupts {
  readonly interrupts: readonly unknown[];
}

/** Hides the interrupts of a cancelled run in a view of a thread's latest state. The checkpoint keeps them, but they cannot be answered. */
export async function withOpenQuestions<
  State extends ShownInterrupts & { readonly tasks?: readonly ShownInterrupts[] },
>(saver: Saver, threadId: string, state: State): Promise<State> {
  const current = state.interrupts.length > 0 ? await readCurrentRun(saver, threadId) : undefined;
  if (!current || !closesQuestions(current)) return state;
  const tasks = state.tasks?.map((task) => ({ ...task, interrupts: [] }));
  return { ...state, interrupts: [], ...(tasks && { tasks }) };
}

/** Whether the checkpoint already holds the values of the resume with this ID. */
export function hasDelivered({ writes }: StoredCheckpoint, resumeId: string): boolean {
  return resumeRecordsIn(writes).some(({ runId }) => runId === resumeId);
}

/** Whether a resume names an interrupt that is not open, and that it has not answered itself. */
export function namesClosedQuestion(
  head: StoredCheckpoint | undefined,
  ids: readonly string[],
  resumeId: string,
): boolean {
  // After a state update, the worker maps the earlier IDs to the new checkpoint.
  if (!head || decodeBody(head.checkpoint).source === "update" || hasDelivered(head, resumeId)) return false;
  const open = new Set(pendingInterrupts(head).map(({ id }) => id));
  return ids.some((id) => !open.has(id));
}

/** Whether the step's questions take any answer, from anyone, at this time. */
export function takesAnyAnswer(
  head: StoredCheckpoint | undefined,
  answered: readonly string[],
  nowMs: number,
): boolean {
  const questions = interruptsIn(head?.writes ?? []);
  return !questions.some((question) => {
    const { race, signal, untilMs = Number.POSITIVE_INFINITY } = question.wait ?? {};
    const isAnsweredSignal = signal !== undefined && answered.includes(question.id);
    return question.checked || isAnsweredSignal || race || untilMs <= nowMs || isStaffApproval(question);
  });
}
