import { decodeBody } from "../../storage/checkpoint/format/checkpoint-body.ts";
import { pendingInterrupts } from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { StoredCheckpoint } from "../../storage/checkpoint/saver.ts";
import type { StoredResume } from "../../storage/waits/messages/stored-messages.ts";
import { hasDelivered } from "../../storage/waits/resumes/open-questions.ts";
import { staleAnswerError } from "../../storage/waits/resumes/refused-answers.ts";

/** An answer is for the questions that were open when it was accepted. Throws `FailedPrecondition` if something else has closed one. */
export function checkResumeIsCurrent({ id, checkpointId, questions }: StoredResume, head: StoredCheckpoint): void {
  if (!questions || checkpointId === undefined) return;
  const hasMoved = checkpointId !== head.checkpoint.checkpointId;
  // The questions of a checkpoint survive a state update, under other IDs.
  if (decodeBody(head.checkpoint).source === "update" && head.writes.length === 0) return;
  if (hasDelivered(head, id)) return;
  const pending = new Set(pendingInterrupts(head).map((interrupt) => interrupt.id));
  if (questions.length === 0 ? hasMoved : !questions.every((question) => pending.has(question)))
    throw staleAnswerError();
}
