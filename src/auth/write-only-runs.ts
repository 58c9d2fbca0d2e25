/** Restricts a caller who has the `run` permission but not `read`. */
import { AgentmaticError } from "../errors.ts";
import { dataApiOf, dataMethods, interceptDataCalls } from "../run/api/intercept-data-api-calls.ts";
import { moveRun } from "../run/api/move-run-to-version.ts";
import type { NewRunOptions, RunsApi, RunView } from "../run/api/runs-api.ts";
import { copyRetryId } from "../run/errors/idempotent-retry-advice.ts";

const redactedMessage = 'Error details require the "read" permission.';

/** Lets the caller start and control runs, and closes every path by which those calls could return state. */
export function writeOnlyRuns(runs: RunsApi): RunsApi {
  const deny = (): Promise<never> => Promise.reject(readDenied("This call"));
  const data = dataApiOf(runs);
  return {
    ...interceptDataCalls(({ method, forward }) => (dataMethods[method] === "write" ? forward(runs) : deny())),
    createThread: async (request, signal) => ({ ...(await data.createThread(request, signal)), metadata: {} }),
    patchThread: async (request, signal) => ({ ...(await data.patchThread(request, signal)), metadata: {} }),
    submit: async (request, signal) => redactContent(await runs.submit(forbidWebhook(request), signal)),
    resume: async (request, signal) => redactContent(await runs.resume(forbidWebhook(request), signal)),
    move: async (runId, options, signal) => redactContent(await moveRun(runs, runId, options, signal)),
    cancel: async (runId, signal) => redactContent(await runs.cancel(runId, signal)),
    retry: async (runId, signal) => redactContent(await runs.retry(runId, signal)),
    updateState: async (request, signal) =>
      await runs.updateState(forbidWebhook(request), signal).catch(rethrowRedacted),
    fork: (request, signal) => runs.fork(request, signal).catch(rethrowRedacted),
    putSchedule: async (request, signal) =>
      await runs.putSchedule({ ...request, run: forbidWebhook(request.run) }, signal),
    deleteSchedule: (scheduleId, signal) => runs.deleteSchedule(scheduleId, signal),
    join: () => ({ [Symbol.asyncIterator]: () => ({ next: deny }) }),
    wait: deny,
    get: deny,
    list: deny,
    getState: deny,
    getHistory: deny,
    threads: deny,
    workers: deny,
    schedules: deny,
  };
}

function forbidWebhook<Options extends NewRunOptions>(options: Options): Options {
  if (options.webhook !== undefined) throw readDenied("A webhook receives the thread's state, so it");
  return options;
}

/** Cancelling a finished run returns its record, whose metadata and error message may quote state. */
function redactContent({ metadata: _metadata, ...run }: RunView): RunView {
  if (!run.error) return run;
  return { ...run, error: { code: run.error.code, message: redactedMessage } };
}

/** State updates and forks run the graph's reducers, validators and routers, whose errors may quote state. */
function rethrowRedacted(thrown: unknown): never {
  const { code, retryAfterMs } = AgentmaticError.from(thrown);
  const redacted = new AgentmaticError(code, redactedMessage, retryAfterMs === undefined ? {} : { retryAfterMs });
  throw copyRetryId(redacted, thrown);
}

function readDenied(subject: string): AgentmaticError {
  const message = `${subject} requires the "read" permission. Add it to the token.`;
  return new AgentmaticError("PermissionDenied", message, { details: { action: "read" } });
}
