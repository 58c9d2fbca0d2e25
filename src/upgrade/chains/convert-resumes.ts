/** Stores what the record of a resume has to leave behind: the alias that keeps its ID safe to repeat, and its unapplied input. */

import { errorValue } from "../../errors.ts";
import { canRetry } from "../../run/classify-run-end.ts";
import { encodeMessage, resumeTopic, type StoredResume } from "../../storage/waits/messages/stored-messages.ts";
import { cancelledError } from "../../storage/waits/resumes/refused-answers.ts";
import { type ResumeAlias, readResumeAlias, writeResumeAlias } from "../../storage/waits/resumes/resume-aliases.ts";
import type { MigrationContext } from "../migration-step.ts";
import { type Chain, isResumedByCaller, type OldRecord, submittedRunId } from "./chain-links.ts";
import { answerOf, firstAttemptsOf, messageKeyOf, needsMessage, optionsOf } from "./fold-chain.ts";
import type { OldThread } from "./old-thread.ts";

export async function convertResumes(context: MigrationContext, thread: OldThread, chain: Chain): Promise<void> {
  const { runId, createdAtMs: runCreatedAtMs, metadata } = chain[0]!.spec;
  const attempts = firstAttemptsOf(chain);
  for (const [index, record] of chain.entries()) {
    if (index === 0) continue;
    if (needsMessage(record, thread.head)) await sendResume(context, thread, runId, record);
    const { status, outcome } = chain[index - 1]!.state;
    const reopens = canRetry(status);
    const before = {
      status: reopens ? status : "interrupted",
      checkpointId: outcome?.checkpointId ?? undefined,
      error: reopens ? outcome?.error : undefined,
      metadata: chain.slice(1).find(isResumedByCaller) === record ? metadata : undefined,
    } as const;
    const attempt = attempts[index]! - 1;
    await storeAlias(context, record, { runId, runCreatedAtMs, attempt, before, ...(reopens && { reopens }) });
  }
}

/** Without an alias, repeating a rejected answer could answer a later question. */
export async function convertRejectedAnswer(context: MigrationContext, record: OldRecord): Promise<void> {
  const { spec, state } = record;
  const run = { runId: submittedRunId(record), runCreatedAtMs: spec.chain?.startedAtMs ?? spec.createdAtMs };
  await storeAlias(context, record, {
    ...run,
    attempt: 0,
    before: { status: "interrupted" },
    // Only an answer that a cancellation has overtaken is still queued.
    refusal: state.outcome?.error ?? errorValue(cancelledError(run.runId)),
  });
}

async function sendResume(
  { saver }: MigrationContext,
  { threadId, head }: OldThread,
  runId: string,
  record: OldRecord,
): Promise<void> {
  const { runId: id, kind, input, trace, createdAtMs: sentAtMs, chain } = record.spec;
  const [answer, checkpointId] = [answerOf(record), record.state.base ?? head?.checkpointId];
  const resume: StoredResume = {
    type: "resume",
    id,
    runId,
    kind: kind === "input" ? kind : "resume",
    input,
    sentAtMs,
    options: optionsOf(record),
    ...(trace && { trace }),
    ...(answer && { answer }),
    ...(chain?.questions && { questions: chain.questions }),
    // An answer without questions was sent ahead of them.
    ...(checkpointId && chain?.questions?.length !== 0 && { checkpointId }),
  };
  const message = { threadId, key: messageKeyOf(record), topic: resumeTopic, data: encodeMessage(resume) };
  await saver.waits.send({ ...message, atMs: sentAtMs, ignoresLimits: true });
}

async function storeAlias(
  { saver, ports }: MigrationContext,
  record: OldRecord,
  target: Pick<ResumeAlias, "runId" | "runCreatedAtMs" | "attempt" | "before" | "reopens" | "refusal">,
): Promise<void> {
  const { runId: id, threadId, inputHash, metadata, createdAtMs: sentAtMs, chain } = record.spec;
  if (!isResumedByCaller(record) || (await readResumeAlias(saver, id))) return;
  const { base, claimSeq } = record.state;
  const alias = {
    ...target,
    id,
    threadId,
    inputHash,
    sentAtMs,
    key: messageKeyOf(record),
    afterSeq: claimSeq ?? record.headSeq,
    isSent: true,
    ...(metadata !== undefined && { metadata }),
    ...(base && { checkpointId: base }),
    ...(chain?.questions && { questions: chain.questions }),
  } as const;
  await writeResumeAlias(saver, alias, ports);
}
