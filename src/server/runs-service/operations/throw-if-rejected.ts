/** A rejected answer is no run that could report its failure, so the call that sent it fails. */

import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import type { RunView } from "../../../run/api/runs-api.ts";
import { isRejectedAnswer } from "../../../run/chain-links.ts";
import { isStaffApproval } from "../../../run/chat/approval-request.ts";
import { fromRunErrorValue } from "../../../run/errors/serialize-error-cause.ts";
import { isTerminal, type RunRecord } from "../../../run/run-record.ts";
import { readInterrupts } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { orTimeout } from "../../../util/stream-keepalive.ts";

/** A valid answer may start hours of work, which reports nothing. A later rejection shows as the run's `rejection`. */
const maxValidationWaitMs = 2_000;

/** Otherwise says whether the answer is still pending, because no worker has had the time to check it. */
export async function throwIfRejected(
  coordinator: CoordinatorCore,
  admitted: RunRecord,
): Promise<Pick<RunView, "isAnswerPending">> {
  const { runId } = admitted.spec;
  const awaitVerdict = async () => {
    if (isTerminal(admitted.state.status)) return admitted;
    if (await isCertain(coordinator, admitted)) return "taken";
    const { end } = await coordinator.subscribe(runId, [], undefined, { output: false });
    const ended = await orTimeout(end, coordinator.ports.timers, maxValidationWaitMs);
    return ended && !ended.error ? "taken" : await coordinator.saver.getRun(runId);
  };
  // The answer is stored, so losing sight of it is no failure.
  const answer = await awaitVerdict().catch(() => undefined);
  if (answer === "taken") return {};
  if (answer && isRejectedAnswer(answer)) throw fromRunErrorValue(answer.state.outcome!.error!);
  // An answer that was queued behind another run may have started only just now.
  const isChecked =
    answer && (isTerminal(answer.state.status) || (answer.state.status === "running" && admitted.active));
  return isChecked ? {} : { isAnswerPending: true };
}

/** Whether the answer directly follows questions that take any value, from anyone, at this time. */
async function isCertain({ saver }: CoordinatorCore, { spec, ticket }: RunRecord): Promise<boolean> {
  const { chain, threadId, createdAtMs } = spec;
  if (!chain || chain.busyTicket || chain.questions?.length === 0) return false;
  const asking = await saver.getRun(chain.after, { omitInput: true });
  if (asking?.ticket !== ticket - 1) return false;
  const paused = await saver.get(threadId, "", asking.state.outcome?.checkpointId ?? undefined);
  const questions = (paused?.writes ?? []).filter(({ kind }) => kind === "interrupt").flatMap(readInterrupts);
  return !questions.some((question) => {
    const { race, signal, untilMs = Number.POSITIVE_INFINITY } = question.wait ?? {};
    const isAnsweredSignal = signal !== undefined && chain.questions?.includes(question.id);
    return question.checked || isAnsweredSignal || race || untilMs <= createdAtMs || isStaffApproval(question);
  });
}
