/** Sends an answer, or a request to continue, to a thread's current run. See `RunsApi.resume`. */

import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import { onlyServedVersion } from "../../../cluster/coordinator/graph-versions/resolve-graph-version.ts";
import { encodeRunRequest } from "../../../engine/records/requests/encode-run-request.ts";
import { type ResumeValues, toResumeValues } from "../../../engine/records/requests/resume-values.ts";
import type { ResumeRequest, RunView } from "../../../run/api/runs-api.ts";
import { checkId } from "../../../run/ids.ts";
import type { CallerRule } from "../../../run/run-record.ts";
import type { BoundRequest } from "../../../run/runner-interface.ts";
import { decodeArgument } from "../../../scheduler/validation/validate-encoded-run.ts";
import { checkThreadTenant } from "../../../storage/waits/thread-tenant.ts";
import type { RunStarter, StartedRun } from "../run-starter.ts";
import { checkChildQuestions } from "./check-child-questions.ts";
import { throwIfRejected } from "./throw-if-rejected.ts";

/** Throws the error with which the run refuses the answer, if that is known within a short time. */
export async function resumeThread(
  coordinator: CoordinatorCore,
  starter: RunStarter,
  request: ResumeRequest & Pick<BoundRequest, "subject">,
  callerRule: CallerRule,
): Promise<{ readonly started: StartedRun } & Pick<RunView, "isAnswerPending">> {
  const { encoded, isEndUser, ...options } = request;
  const { threadId, subject, whenBusy } = options;
  const answer = encoded ? decodeArgument(encoded) : request.answer;
  const answers: ResumeValues = answer === undefined ? { kind: "none" } : toResumeValues(answer);
  const input = encodeRunRequest(isEndUser ? { answers, isEndUser } : answers, "answer");
  checkId("threadId", threadId);
  // The last run is needed only to choose a graph or a version.
  const version = options.graph && (options.version ?? onlyServedVersion(coordinator, options.graph));
  const chosen = version ? { version } : undefined;
  const previousRun = chosen ? undefined : await coordinator.rejections.watch(starter.lastRun(threadId));
  await checkThreadTenant(coordinator.saver, threadId, request.context ?? {});
  await checkChildQuestions(coordinator, request, answers);
  // A rollback reopens a question.
  const mayReopen = whenBusy === "rollback" || whenBusy === "interrupt";
  const mustBeOpen = answers.kind === "byId" && !mayReopen ? Object.keys(answers.values) : undefined;
  const started = await starter.start({ ...options, ...chosen }, previousRun, {
    threadId,
    kind: "resume",
    input,
    mustBeOpen,
    ...(subject && { subject }),
    ...(callerRule ? { within: [callerRule] } : {}),
  });
  return { started, ...(await throwIfRejected(coordinator, started, mustBeOpen)) };
}
