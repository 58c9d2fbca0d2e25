/** Runs as callers get them: under a residency rule of their own, if they have one, and with errors that are meant for them. */
import { ofService } from "../run/busy.ts";
import type { ResidencyRule } from "../run/record.ts";
import type { BoundRequest } from "../run/runner.ts";
import type { RuledRuns, RunsApi } from "../run/service.ts";

/** The caller's own rule; absent for callers without one. */
export type Under = ResidencyRule | undefined;

type Binding = "submit" | "retry" | "resume" | "updateState" | "fork" | "putSchedule";
type Bindable = RunsApi & {
  readonly [Name in Binding]: (
    request: Parameters<RunsApi[Name]>[0],
    signal?: AbortSignal,
    under?: Under,
  ) => ReturnType<RunsApi[Name]>;
};

export function runsForCallers(runs: Bindable): RuledRuns {
  return { ...runsUnder(runs, undefined), under: (rule) => runsUnder(runs, rule) };
}

function runsUnder(runs: Bindable, rule: Under): RunsApi {
  return {
    submit: (request, signal) => runs.submit(request, signal, rule).catch(refuse),
    wait: (runId, options, signal) => runs.wait(runId, options, signal).catch(refuse),
    async *join(runId, options, signal) {
      try {
        yield* runs.join(runId, options, signal);
      } catch (thrown) {
        refuse(thrown);
      }
    },
    get: (runId, signal) => runs.get(runId, signal).catch(refuse),
    list: (request, signal) => runs.list(request, signal).catch(refuse),
    cancel: (runId, signal) => runs.cancel(runId, signal).catch(refuse),
    retry: (runId, signal) => runs.retry(runId, signal, rule).catch(refuse),
    resume: (request, signal) => runs.resume(request, signal, rule).catch(refuse),
    getState: (request, signal) => runs.getState(request, signal).catch(refuse),
    getHistory: (request, signal) => runs.getHistory(request, signal).catch(refuse),
    updateState: (request, signal) => runs.updateState(request, signal, rule).catch(refuse),
    fork: (request, signal) => runs.fork(request, signal, rule).catch(refuse),
    threads: (request, signal) => runs.threads(request, signal).catch(refuse),
    workers: (signal) => runs.workers(signal).catch(refuse),
    putSchedule: (request, signal) => runs.putSchedule(request, signal, rule).catch(refuse),
    deleteSchedule: (scheduleId, signal) => runs.deleteSchedule(scheduleId, signal).catch(refuse),
    schedules: (signal) => runs.schedules(signal).catch(refuse),
  };
}

function refuse(thrown: unknown): never {
  throw ofService(thrown);
}

/**
 * The context of a run that goes on from another one, whose rule comes along. Under a caller's rule both hold, and neither
 * is taken for the wish to widen the other.
 */
export function carried(
  context: NonNullable<BoundRequest["context"]>,
  residency: ResidencyRule | undefined,
  under: Under,
): Pick<BoundRequest, "context" | "within"> {
  if (under) return { context, within: residency ? [residency, under] : [under] };
  return { context: { ...context, ...(residency ? { residency } : {}) } };
}
