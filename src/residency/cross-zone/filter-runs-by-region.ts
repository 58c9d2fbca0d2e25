/** Filters the runs API by the caller's region: a run is redacted if its residency rule excludes that region. */

import { AgentmaticError } from "../../errors.ts";
import { dataApiOf, interceptDataCalls } from "../../run/api/intercept-data-api-calls.ts";
import { moveRun } from "../../run/api/move-run-to-version.ts";
import type { JoinFrame, RunsApi } from "../../run/api/runs-api.ts";
import { normalizeRunContext } from "../../run/request/normalize-run-context.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import { checkEachEvent } from "../check-each-event.ts";
import { allowsRegion } from "../rule.ts";
import { redactSchedules } from "./redact-schedules.ts";
import { redactedRuns, redactFrame, redactResult, redactRun } from "./redacted-runs-api.ts";

/** The `ResidencyEnforcer` methods that the filter uses. */
export interface RuleLookup {
  ruleOf(runId: string): Promise<ResidencyRule | undefined>;
  threadRule(threadId: string): Promise<ResidencyRule | undefined>;
  graphRule?(id: string, graph: string, version?: string): Promise<ResidencyRule | undefined>;
  /** Expands the zone names in a rule to regions. */
  read(rule: ResidencyRule | undefined): ResidencyRule | undefined;
}

/** Costs two reads of the store for each call, and as many for each run of a list and each batch of events. */
export function filterRunsByRegion(runs: RunsApi, region: string, rules: RuleLookup): RunsApi {
  const redacted = redactedRuns(runs);
  const allowsCaller = (rule: ResidencyRule | undefined) => !rule || allowsRegion(rule, region);
  const isRunVisible = async (runId: string) => allowsCaller(await rules.ruleOf(runId));
  const apiForRun = async (runId: string) => ((await isRunVisible(runId)) ? runs : redacted);
  const apiForThread = async (threadId: string) => (allowsCaller(await rules.threadRule(threadId)) ? runs : redacted);
  return {
    ...interceptDataCalls(({ request, forward }) => forward(runs, { ...request, readerRegion: region })),
    submit: async (request, signal) => {
      // The request's own rule is checked first, so that no run data can reach a caller it excludes.
      const isAllowed = allowsCaller(rules.read(normalizeRunContext(request.context ?? {}).residency));
      const { runId, threadId = runId } = request;
      const api = threadId === undefined ? runs : await apiForThread(threadId);
      return await (isAllowed ? api : redacted).submit(request, signal);
    },
    // Another run may narrow the thread's rule while these two are open.
    async wait(runId, options, signal) {
      if (!(await isRunVisible(runId))) return await redacted.wait(runId, options, signal);
      const result = await runs.wait(runId, options, signal);
      return (await isRunVisible(runId)) ? result : redactResult(result, runId);
    },
    async *join(runId, options, signal) {
      if (await isRunVisible(runId)) yield* joinWhileVisible(runs, () => isRunVisible(runId), runId, options, signal);
      else yield* redacted.join(runId, options, signal);
    },
    get: async (runId, signal) => await (await apiForRun(runId)).get(runId, signal),
    list: async (request, signal) => {
      const page = await runs.list(request, signal);
      const views = [];
      for (const run of page.runs) {
        const { runId } = run;
        views.push(allowsCaller(await rules.ruleOf(runId)) ? run : redactRun(run, { runId }));
      }
      return { ...page, runs: views };
    },
    cancel: async (runId, signal) => await (await apiForRun(runId)).cancel(runId, signal),
    move: async (runId, options, signal) => await moveRun(await apiForRun(runId), runId, options, signal),
    retry: async (runId, signal) => await (await apiForRun(runId)).retry(runId, signal),
    signal: async (request, signal) => await dataApiOf(await apiForThread(request.threadId)).signal(request, signal),
    resume: async (request, signal) => await (await apiForThread(request.threadId)).resume(request, signal),
    getState: async (request, signal) => await (await apiForThread(request.threadId)).getState(request, signal),
    getHistory: async (request, signal) => await (await apiForThread(request.threadId)).getHistory(request, signal),
    updateState: async (request, signal) => await (await apiForThread(request.threadId)).updateState(request, signal),
    fork: async (request, signal) => await (await apiForThread(request.threadId)).fork(request, signal),
    putSchedule: async (request, signal) =>
      (await redactSchedules([await runs.putSchedule(request, signal)], rules, allowsCaller))[0]!,
    deleteSchedule: (scheduleId, signal) => runs.deleteSchedule(scheduleId, signal),
    schedules: async (signal) => await redactSchedules(await runs.schedules(signal), rules, allowsCaller),
    threads: (request, signal) => runs.threads(request, signal),
    workers: (signal) => runs.workers(signal),
  };
}

/** Follows a run, and redacts its frames once `isVisible` is false. */
async function* joinWhileVisible(
  runs: RunsApi,
  isVisible: () => Promise<boolean>,
  ...[runId, options, signal]: Parameters<RunsApi["join"]>
): AsyncGenerator<JoinFrame, void> {
  const stop = new AbortController();
  const frames = runs.join(runId, options, signal ? AbortSignal.any([signal, stop.signal]) : stop.signal);
  const filter = async (batch: readonly JoinFrame[]) => {
    try {
      return (await isVisible()) ? batch : batch.map((frame) => redactFrame(frame, runId));
    } catch (cause) {
      // `Unavailable` tells the service that the caller has not left, so the run is not cancelled.
      stop.abort(new AgentmaticError("Unavailable", "Could not read the run's residency rule.", { cause }));
      throw cause;
    }
  };
  try {
    yield* checkEachEvent(frames, { filter, isLarge: (frame) => frame.type === "end" || frame.seq > 0 });
  } finally {
    stop.abort();
  }
}
