/**
 * An answer is for the questions that were open when it was accepted. Admission records those, and the worker checks under
 * its claim that no other answer, timeout or cancellation came first.
 */

import { AgentmaticError } from "../../../errors.ts";
import { isRejectedAnswer, isResumedByCaller, submittedRunId } from "../../../run/chain-links.ts";
import { findRollback } from "../../../run/lifecycle/multitask-strategies.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { RunRecord, RunSpec } from "../../../run/run-record.ts";
import {
  needsAnswer,
  pendingInterrupts,
  readInterrupts,
  readResumeValues,
} from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { Claim, Saver, StoredCheckpoint } from "../../checkpoint/saver.ts";
import { currentRunOf, readCurrentRun, readThreadRuns } from "./read-chain.ts";

/** Returns the IDs of the interrupts that a resume value names, or else of all open questions. */
export function findQuestions(head: StoredCheckpoint | undefined, answer: unknown): string[] {
  if (!head) return [];
  const raised = head.writes.filter(({ kind }) => kind === "interrupt").flatMap(readInterrupts);
  const named = isObject(answer) ? raised.filter(({ id, alias = id }) => id in answer || alias in answer) : [];
  return (named.length > 0 ? named : pendingInterrupts(head).filter(needsAnswer)).map(({ id }) => id);
}

/** Whether the work was cancelled at this run. Cancelling an answer by its own ID only withdraws that answer. */
export function closesQuestions({ spec, state }: RunRecord): boolean {
  if (state.status === "interrupted") return state.cancelRequested;
  return (
    (state.status === "cancelled" || state.cancelRequested) && state.status !== "succeeded" && !isResumedByCaller(spec)
  );
}

/** Hides the interrupts of cancelled work in a view of a thread's latest state. The checkpoint keeps them, but they cannot be answered. */
export async function withOpenQuestions<
  State extends ShownInterrupts & { readonly tasks?: readonly ShownInterrupts[] },
>(saver: Saver, threadId: string, state: State): Promise<State> {
  const current = state.interrupts.length > 0 ? await readCurrentRun(saver, threadId) : undefined;
  if (!current || !closesQuestions(current)) return state;
  const tasks = state.tasks?.map((task) => ({ ...task, interrupts: [] }));
  return { ...state, interrupts: [], ...(tasks && { tasks }) };
}

interface ShownInterrupts {
  readonly interrupts: readonly unknown[];
}

export function cancelledError(cancelled: RunSpec): AgentmaticError {
  const text = `Cannot resume: run ${submittedRunId(cancelled)} was cancelled. Retry that run, or send new input.`;
  return new AgentmaticError("FailedPrecondition", text, { details: { field: "resume", reason: "cancelled" } });
}

/** Whether the checkpoint already holds the resume values of this run. */
export function hasDelivered(head: StoredCheckpoint | undefined, runId: string): boolean {
  const values = head?.writes.filter(({ kind }) => kind === "resume").flatMap(readResumeValues);
  return values?.some((value) => value.runId === runId) ?? false;
}

/** Returns the error with which a claimed run must end if its answer is out of date. */
export async function findStaleAnswer(saver: Saver, { record, head }: Claim): Promise<AgentmaticError | undefined> {
  const { runId, threadId, chain } = record.spec;
  const questions = chain?.questions;
  if (!questions || head.runId === runId) return undefined;
  const seen = await saver.getRun(chain.after);
  if (!seen) return undefined;
  const isUndisturbed = !chain.busyTicket && seen.ticket === record.ticket - 1;
  if (isUndisturbed) return closesQuestions(seen) ? cancelledError(seen.spec) : undefined;
  // A rollback undoes the earlier answer, and so reopens its question.
  if (await findRollback(saver, record)) return undefined;
  const stored = await saver.get(threadId, "");
  if (hasDelivered(stored, runId)) return undefined;
  const earlier = (await readThreadRuns(saver, threadId)).filter(({ ticket }) => ticket < record.ticket);
  const current = currentRunOf(earlier, head);
  if (!current) return undefined;
  if (closesQuestions(current)) return cancelledError(current.spec);
  if (!chain.busyTicket && current.ticket === seen.ticket) return undefined;
  const pending = new Set(stored && pendingInterrupts(stored).map(({ id }) => id));
  // LangGraph.js gives all interrupts of a task one ID, so an ID can be pending again for the next question.
  const rivals = earlier.filter(
    (run) =>
      run.ticket >= (chain.busyTicket ?? seen.ticket + 1) && !isRejectedAnswer(run) && run.state.status !== "cancelled",
  );
  for (const id of rivals.flatMap(({ spec }) => spec.chain?.questions ?? [])) pending.delete(id);
  const isOpen = questions.length > 0 && questions.every((id) => pending.has(id));
  if (isOpen && submittedRunId(current.spec) === chain.id) return undefined;
  return staleAnswerError();
}

export function staleAnswerError(): AgentmaticError {
  const text =
    "Cannot resume: the interrupt was already answered or replaced, or did not exist yet. Read the thread's pending interrupts, and answer again.";
  return new AgentmaticError("FailedPrecondition", text, { details: { field: "resume", reason: "stale-answer" } });
}
