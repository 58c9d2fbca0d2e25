/**
 * A parent repeats its child's question until it wakes, even if the child has had an answer on its own thread. The parent would
 * accept a second answer and then drop it, so that answer is refused when it is sent.
 */

import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import type { ResumeValues } from "../../../engine/records/requests/resume-values.ts";
import { AgentmaticError } from "../../../errors.ts";
import { isChildQuestion } from "../../../run/child-ids.ts";
import { checkId } from "../../../run/ids.ts";
import { pendingInterrupts } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { ChildLog } from "../../../storage/waits/children/child-log.ts";
import { breakpointPrefix } from "../../../storage/waits/children/child-log-entries.ts";
import { readResumes } from "../../../storage/waits/messages/stored-messages.ts";
import { raisedWaits, readWaitingHead } from "../../../storage/waits/pending-waits.ts";
import { findQuestions } from "../../../storage/waits/resumes/open-questions.ts";
import { readResumeAlias } from "../../../storage/waits/resumes/resume-aliases.ts";

/** Throws `FailedPrecondition`, unless the request repeats an answer that was sent as `runId`. */
export async function checkChildQuestions(
  coordinator: CoordinatorCore,
  { threadId, runId }: { readonly threadId: string; readonly runId?: string | undefined },
  answers: ResumeValues,
): Promise<void> {
  if (answers.kind === "none") return;
  checkId("threadId", threadId);
  const interruptIds =
    answers.kind === "byId" ? Object.keys(answers.values) : await findOnlyQuestion(coordinator, threadId);
  for (const id of interruptIds.filter(isChildQuestion)) {
    if ((await readQuestionStatus(coordinator, threadId, id)) !== "stale") continue;
    if (runId !== undefined && (await readResumeAlias(coordinator.saver, runId))) return;
    const text = `resume.${id}: The child run that asked this has already had an answer, or no longer waits for one. See its timeline.`;
    throw new AgentmaticError("FailedPrecondition", text, {
      details: { field: `resume.${id}`, reason: "stale-answer" },
    });
  }
}

/** Returns the ID of the question that an answer without an ID would reach. The worker refuses that answer unless there is exactly one. */
async function findOnlyQuestion({ saver, enforcer }: CoordinatorCore, threadId: string): Promise<string[]> {
  if (!enforcer.isInside(await enforcer.threadRule(threadId))) return [];
  const ids = findQuestions(await readWaitingHead(saver, threadId), undefined);
  return ids.length === 1 ? ids : [];
}

/** A question is `stale` if it is pending on this thread, but not on that of the descendant that asked it. */
async function readQuestionStatus(
  coordinator: CoordinatorCore,
  threadId: string,
  id: string,
): Promise<"open" | "closed" | "stale"> {
  const { saver, enforcer, ports } = coordinator;
  if (id.startsWith(breakpointPrefix) || !enforcer.isInside(await enforcer.threadRule(threadId))) return "open";
  // In the other order, an answer that is consumed between the two reads would go unnoticed.
  const resumes = await readResumes(saver, threadId);
  const head = await saver.get(threadId, "");
  const isPending = head && pendingInterrupts(head).some((each) => each.id === id);
  if (!isPending || resumes.some(({ questions }) => questions?.includes(id))) return "closed";
  const awaited = raisedWaits(head).flatMap(({ wait }) => wait.children ?? []);
  if (!isChildQuestion(id) || awaited.length === 0) return "open";
  for (const { parentRunId, indexes } of awaited) {
    const log = await ChildLog.open(saver, { threadId, runId: parentRunId }, ports);
    for (const child of indexes.flatMap((index) => log.state.children[index] ?? [])) {
      const asked = child.questions.find(({ key }) => id.endsWith(`/child-${key}!0`));
      if (asked)
        return (await readQuestionStatus(coordinator, log.idOf(child), asked.id)) === "open" ? "open" : "stale";
    }
  }
  return "stale";
}
