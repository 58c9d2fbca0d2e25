/**
 * Restricts a caller who has only the `read` permission. This also disables the two side effects of reading: cancelling
 * a run on disconnect, and slowing it down through backpressure.
 */
import { AgentmaticError } from "../errors.ts";
import { dataMethods, interceptDataCalls } from "../run/api/intercept-data-api-calls.ts";
import type { RunsApi, WaitOptions } from "../run/api/runs-api.ts";

export function readOnlyRuns(runs: RunsApi): RunsApi {
  const deny = async (): Promise<never> => {
    throw runDenied('This call requires the "run" permission. Add it to the token.');
  };
  return {
    ...interceptDataCalls(({ method, forward }) => (dataMethods[method] === "read" ? forward(runs) : deny())),
    wait: async (runId, options, signal) => {
      forbidCancelOnDisconnect(options);
      return await runs.wait(runId, options, signal);
    },
    async *join(runId, options, signal) {
      forbidCancelOnDisconnect(options);
      yield* runs.join(runId, { ...options, awaited: false }, signal);
    },
    get: (runId, signal) => runs.get(runId, signal),
    list: (request, signal) => runs.list(request, signal),
    getState: (request, signal) => runs.getState(request, signal),
    getHistory: (request, signal) => runs.getHistory(request, signal),
    threads: (request, signal) => runs.threads(request, signal),
    workers: (signal) => runs.workers(signal),
    schedules: (signal) => runs.schedules(signal),
    submit: deny,
    cancel: deny,
    move: deny,
    retry: deny,
    resume: deny,
    updateState: deny,
    fork: deny,
    putSchedule: deny,
    deleteSchedule: deny,
  };
}

function forbidCancelOnDisconnect({ onDisconnect }: WaitOptions = {}): void {
  if (onDisconnect === "cancel")
    throw runDenied('onDisconnect: "cancel" requires the "run" permission. Add it to the token, or use "continue".');
}

function runDenied(text: string): AgentmaticError {
  return new AgentmaticError("PermissionDenied", text, { details: { action: "run" } });
}
