/** Refuses an answer to a closed question when it is sent, and lets the store admit only one of two simultaneous answers. */

import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import type { ResumeValues } from "../../../engine/records/requests/resume-values.ts";
import type { ResumeRequest } from "../../../run/api/runs-api.ts";
import { deriveRunId } from "../../../run/derive-run-id.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { isTerminal } from "../../../run/run-record.ts";
import { decodeBody } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import { pendingInterrupts } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { hasDelivered, staleAnswerError } from "../../../storage/waits/chain/answer-binding.ts";
import { readThreadRuns } from "../../../storage/waits/chain/read-chain.ts";

/**
 * Throws `FailedPrecondition` if an answer names an interrupt that is not open, unless it repeats one that was admitted as `runId`.
 * If the caller has chosen no `runId`, it returns the one that every simultaneous answer to that interrupt gets.
 */
export async function checkOpenQuestions(
  coordinator: CoordinatorCore,
  request: ResumeRequest,
  answers: ResumeValues,
): Promise<string | undefined> {
  const { saver } = coordinator;
  const { threadId, runId } = request;
  const ids = await listCheckedIds(coordinator, request, answers);
  if (ids.length === 0) return undefined;
  // The runs are read first. In the other order, an answer that ends in between would look like a rejected one.
  const answerId = runId === undefined && ids.length === 1 ? await deriveAnswerId(saver, threadId, ids[0]!) : undefined;
  const isRefused = await isAnyClosed(saver, threadId, ids, runId);
  if (isRefused && !(runId !== undefined && (await saver.getRun(runId, { omitInput: true })))) throw staleAnswerError();
  return answerId;
}

/** Checks an admitted answer that is queued behind another. Throws `FailedPrecondition` if the other has answered its question. */
export async function checkNotOvertaken(
  coordinator: CoordinatorCore,
  request: ResumeRequest & { readonly runId: string },
  answers: ResumeValues,
): Promise<void> {
  const { saver } = coordinator;
  const ids = await listCheckedIds(coordinator, request, answers);
  // A failed read is ignored, because the answer is already stored.
  const isOvertaken = async () =>
    (await isAnyClosed(saver, request.threadId, ids, request.runId)) &&
    (await saver.getRun(request.runId, { omitInput: true }))?.state.claimSeq === null;
  if (ids.length > 0 && (await isOvertaken().catch(() => false))) throw staleAnswerError();
}

/**
 * Returns the interrupt IDs to check now. It leaves the check to the worker if the request may roll the thread back, which reopens a
 * question, or if this process is outside the thread's regions.
 */
async function listCheckedIds(
  { enforcer }: CoordinatorCore,
  { threadId, whenBusy }: ResumeRequest,
  answers: ResumeValues,
): Promise<string[]> {
  if (answers.kind !== "byId" || whenBusy === "rollback" || whenBusy === "interrupt") return [];
  return enforcer.isInside(await enforcer.threadRule(threadId)) ? Object.keys(answers.values) : [];
}

async function isAnyClosed(saver: Saver, threadId: string, ids: readonly string[], runId = ""): Promise<boolean> {
  const head = await saver.get(threadId, "");
  // After a state update, the worker maps the earlier IDs to the new checkpoint.
  if (!head || decodeBody(head.checkpoint).source === "update" || hasDelivered(head, runId)) return false;
  const open = new Set(pendingInterrupts(head).map(({ id }) => id));
  return ids.some((id) => !open.has(id));
}

async function deriveAnswerId(saver: Saver, threadId: string, interruptId: string): Promise<string | undefined> {
  const runs = (await readThreadRuns(saver, threadId)).sort((a, b) => a.ticket - b.ticket);
  const asking = runs.findLast(({ state }) => state.status === "interrupted" && state.outcome?.checkpointId);
  const earlier = runs.filter(
    ({ spec, state }) => isTerminal(state.status) && spec.chain?.questions?.includes(interruptId),
  );
  return asking && deriveRunId(asking.spec.runId, `~answer-${hashJson([interruptId, earlier.length], 16)}`);
}
