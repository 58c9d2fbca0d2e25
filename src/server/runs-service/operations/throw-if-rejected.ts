/** A refused answer leaves its run paused, so the call that sent it fails. */

import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import { type ErrorValue, errorValue } from "../../../errors.ts";
import type { RunView } from "../../../run/api/runs-api.ts";
import { isAnswerRejection } from "../../../run/classify-run-end.ts";
import { fromRunErrorValue } from "../../../run/errors/serialize-error-cause.ts";
import { readWaitingHead } from "../../../storage/waits/pending-waits.ts";
import { readRefusal, readTurn } from "../../../storage/waits/resumes/follow-resume.ts";
import { namesClosedQuestion } from "../../../storage/waits/resumes/open-questions.ts";
import { staleAnswerError } from "../../../storage/waits/resumes/refused-answers.ts";
import { orTimeout } from "../../../util/stream-keepalive.ts";
import type { StartedRun } from "../run-starter.ts";

/** A valid answer may start hours of work, which reports nothing. A later rejection shows as the run's `rejection`. */
const maxValidationWaitMs = 2_000;

type Verdict = ErrorValue | "taken" | "pending";

/**
 * Otherwise says whether the answer is still pending, because no worker has had the time to check it.
 *
 * @param interruptIds The interrupts that the answer names.
 */
export async function throwIfRejected(
  coordinator: CoordinatorCore,
  started: StartedRun,
  interruptIds: readonly string[] = [],
): Promise<Pick<RunView, "isAnswerPending">> {
  // The answer is stored, so losing sight of it is no failure.
  const verdict = await awaitVerdict(coordinator, started, interruptIds).catch((): Verdict => "pending");
  if (typeof verdict === "object") throw fromRunErrorValue(verdict);
  return verdict === "pending" ? { isAnswerPending: true } : {};
}

async function awaitVerdict(
  { saver, ports }: CoordinatorCore,
  { resume, readEnd, spec: { runId, threadId }, active }: StartedRun,
  interruptIds: readonly string[],
): Promise<Verdict> {
  const readVerdict = async (key: string) => verdictOf({ error: await readRefusal(saver, threadId, key) });
  const turn = resume && (resume.isAcceptable || resume.isRepeat) ? await readTurn(saver, resume) : undefined;
  if (turn === 0 && resume?.isAcceptable) return "taken";
  if (turn === -1) return await readVerdict(resume!.key);
  const end = await orTimeout(readEnd(), ports.timers, maxValidationWaitMs);
  if (end) return verdictOf(end);
  const isRunning = (await saver.getRun(runId, { omitInput: true }))?.state.status === "running";
  // A resume that was queued behind other work may have started only just now.
  if (!resume) return isRunning && active ? "taken" : "pending";
  const lastTurn = await readTurn(saver, resume);
  if (lastTurn < 0) return await readVerdict(resume.key);
  if (namesClosedQuestion(await readWaitingHead(saver, threadId), interruptIds, resume.id))
    return errorValue(staleAnswerError());
  return isRunning && lastTurn === 0 && (resume.hasWoken || resume.run.state.pause) ? "taken" : "pending";
}

function verdictOf({ error }: { readonly error?: ErrorValue | undefined }): Verdict {
  return error && isAnswerRejection(error) ? error : "taken";
}
