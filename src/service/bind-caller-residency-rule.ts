/**
 * Wraps the runs service for callers: applies a caller's residency rule, and converts internal errors to caller-facing
 * ones.
 */

import { interceptDataCalls } from "../run/api/intercept-data-api-calls.ts";
import { moveRun } from "../run/api/move-run-to-version.ts";
import type { RuledRuns, RunsApi } from "../run/api/runs-api.ts";
import type { DataApi } from "../run/api/thread-search-and-store-api.ts";
import { rethrowAsServiceError } from "../run/errors/transient-store-errors.ts";
import type { ResidencyRule } from "../run/run-record.ts";

/** The caller's residency rule, if it has one. */
export type CallerRule = ResidencyRule | undefined;

type RuleAwareMethod = "submit" | "retry" | "resume" | "updateState" | "fork" | "putSchedule";
type RuleAwareRuns = RunsApi & { data?(callerRule: CallerRule): DataApi } & {
  readonly [Name in RuleAwareMethod]: (
    request: Parameters<RunsApi[Name]>[0],
    signal?: AbortSignal,
    callerRule?: CallerRule,
  ) => ReturnType<RunsApi[Name]>;
};

/** Converts errors so that a rejection of the service's own credentials is not blamed on its caller. */
export function withServiceErrors(runs: RuleAwareRuns): Required<RunsApi> {
  return bindCallerRule(runs, undefined);
}

export function createCallerApi(runs: RuleAwareRuns): RuledRuns & Required<RunsApi> {
  return { ...withServiceErrors(runs), under: (rule) => bindCallerRule(runs, rule) };
}

function bindCallerRule(runs: RuleAwareRuns, rule: CallerRule): Required<RunsApi> {
  return {
    ...interceptDataCalls(({ forward }) => forward(runs.data?.(rule) ?? runs).catch(rethrowAsServiceError)),
    submit: (request, signal) => runs.submit(request, signal, rule).catch(rethrowAsServiceError),
    wait: (runId, options, signal) => runs.wait(runId, options, signal).catch(rethrowAsServiceError),
    async *join(runId, options, signal) {
      try {
        yield* runs.join(runId, options, signal);
      } catch (thrown) {
        rethrowAsServiceError(thrown);
      }
    },
    get: (runId, signal) => runs.get(runId, signal).catch(rethrowAsServiceError),
    list: (request, signal) => runs.list(request, signal).catch(rethrowAsServiceError),
    cancel: (runId, signal) => runs.cancel(runId, signal).catch(rethrowAsServiceError),
    move: (runId, options, signal) => moveRun(runs, runId, options, signal).catch(rethrowAsServiceError),
    retry: (runId, signal) => runs.retry(runId, signal, rule).catch(rethrowAsServiceError),
    resume: (request, signal) => runs.resume(request, signal, rule).catch(rethrowAsServiceError),
    getState: (request, signal) => runs.getState(request, signal).catch(rethrowAsServiceError),
    getHistory: (request, signal) => runs.getHistory(request, signal).catch(rethrowAsServiceError),
    updateState: (request, signal) => runs.updateState(request, signal, rule).catch(rethrowAsServiceError),
    fork: (request, signal) => runs.fork(request, signal, rule).catch(rethrowAsServiceError),
    threads: (request, signal) => runs.threads(request, signal).catch(rethrowAsServiceError),
    workers: (signal) => runs.workers(signal).catch(rethrowAsServiceError),
    putSchedule: (request, signal) => runs.putSchedule(request, signal, rule).catch(rethrowAsServiceError),
    deleteSchedule: (scheduleId, signal) => runs.deleteSchedule(scheduleId, signal).catch(rethrowAsServiceError),
    schedules: (signal) => runs.schedules(signal).catch(rethrowAsServiceError),
  };
}
