import { isTerminal, noteOf, type RunAnswer, type RunRecord } from "../../../run/run-record.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { readResumes } from "../messages/stored-messages.ts";
import { readAnswer } from "./approver-documents.ts";

/**
 * Like `readAnswer`, but also finds the answer that the run is working on. The record gets that one only with the run's next
 * checkpoint, which may be hours away. The caller must have checked the thread's residency rule.
 */
export async function readLatestAnswer(saver: Saver, run: RunRecord): Promise<RunAnswer | undefined> {
  const { runId, threadId } = run.spec;
  const { status, woken } = run.state;
  if (!woken || isTerminal(status) || noteOf(run.state).resumed?.attempt === woken.attempt)
    return await readAnswer(saver, run);
  const resume = (await readResumes(saver, threadId)).find((message) => message.runId === runId);
  if (resume) return await readAnswer(saver, run, resume.answer);
  // The run may have consumed the message since its record was read.
  return await readAnswer(saver, (await saver.getRun(runId, { omitInput: true })) ?? run);
}
