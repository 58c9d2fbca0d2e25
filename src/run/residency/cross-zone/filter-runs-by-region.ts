/** Filters the runs API by the caller's region: a run is redacted if its residency rule excludes that region. */

import { AgentmaticError } from "../../../errors.ts";
import {
  type Call,
  forward,
  forwardStream,
  interceptCalls,
  type ResultMappers,
  runOptionsOf,
  targetIdOf,
  withMiddleware,
} from "../../api/middleware.ts";
import type { JoinFrame, RunsApi } from "../../api/runs-api.ts";
import { normalizeRunContext } from "../../request/normalize-run-context.ts";
import type { ResidencyRule } from "../../run-record.ts";
import { checkEachEvent } from "../check-each-event.ts";
import { allowsReader } from "../rule.ts";
import type { Zones } from "../zones.ts";
import { redactSchedules } from "./redact-schedules.ts";
import { redactedRuns, redactFrame, redactResult, redactRun } from "./redacted-runs-api.ts";

/** The `ResidencyEnforcer` methods that servers use. */
export interface RuleLookup {
  /** This process's region. */
  readonly region?: string;
  readonly zones?: Zones;
  ruleOf(runId: string): Promise<ResidencyRule | undefined>;
  threadRule(threadId: string): Promise<ResidencyRule | undefined>;
  /** False if no rule of this thread can exclude this process. */
  canBeExcluded?(threadId: string): boolean;
  graphRule?(id: string, graph: string, version?: string): Promise<ResidencyRule | undefined>;
  declareGraph?(graph: { readonly name: string; readonly residency?: ResidencyRule }): void;
  withDefaultRule?(rule: ResidencyRule | undefined): ResidencyRule | undefined;
  /** Expands the zone names in a rule to regions. */
  read(rule: ResidencyRule | undefined): ResidencyRule | undefined;
}

/**
 * Returns the runs API as a caller in `region` may see it. Looking up a run's rule takes two store reads, and happens for each
 * call, each run in a list and each batch of events.
 */
export function filterRunsByRegion(runs: RunsApi, region: string, rules: RuleLookup): RunsApi {
  const redacted = redactedRuns(runs);
  const allowsCaller = (rule: ResidencyRule | undefined) => !rule || allowsReader(rule, region);
  const isRunVisible = async (runId: string) => allowsCaller(await rules.ruleOf(runId));
  const isThreadVisible = async (call: Call) => {
    // The request's own rule is checked first, so that no run data can reach a caller it excludes.
    if (!allowsCaller(rules.read(normalizeRunContext(runOptionsOf(call)?.context ?? {}).residency))) return false;
    const threadId = targetIdOf(call);
    return threadId === undefined || allowsCaller(await rules.threadRule(threadId));
  };
  const resultRedactors: Partial<ResultMappers> = {
    // Another run may narrow the thread's rule while the call waits.
    result: async (result, { runId }) => ((await isRunVisible(runId!)) ? result : redactResult(result, runId!)),
    async runList(page) {
      const views = [];
      for (const run of page.runs) views.push((await isRunVisible(run.runId)) ? run : redactRun(run, {}));
      return { ...page, runs: views };
    },
    // A schedule's run is unknown before the call. Every other call that returns a run has been checked by then.
    run: async (run, { scheduleId }) =>
      scheduleId === undefined || (await isRunVisible(run.runId)) ? run : redactRun(run, {}),
    schedule: async (schedule) => (await redactSchedules([schedule], rules, allowsCaller))[0]!,
    schedules: (schedules) => redactSchedules(schedules, rules, allowsCaller),
  };
  const filtered = withMiddleware(runs, { results: resultRedactors });
  /** Whether the call may reach `filtered`. Every other call goes to `redacted`, which returns no content. */
  const mayForward = async (call: Call): Promise<boolean> => {
    switch (call.operation.residency) {
      case "run":
        return await isRunVisible(call.request.runId!);
      case "thread":
        return await isThreadVisible(call);
      case "entries":
        // Each entry of the result has its own rule, so the call is safe only if a redactor checks the entries.
        return call.operation.returns in resultRedactors;
      // The service filters these calls itself, by `readerRegion`.
      case "service":
      case "none":
        return true;
    }
  };
  return interceptCalls({
    async unary(call) {
      const request = call.operation.residency === "service" ? { ...call.request, readerRegion: region } : call.request;
      return await forward((await mayForward(call)) ? filtered : redacted, { ...call, request });
    },
    async *stream(call) {
      yield* (await mayForward(call))
        ? joinWhileVisible(runs, () => mayForward(call), call)
        : forwardStream(redacted, call);
    },
  });
}

/** Follows a run, and redacts its frames once `isVisible` is false. */
async function* joinWhileVisible(
  runs: RunsApi,
  isVisible: () => Promise<boolean>,
  { signal, ...call }: Call,
): AsyncGenerator<JoinFrame, void> {
  const stop = new AbortController();
  const frames = forwardStream(runs, {
    ...call,
    signal: signal ? AbortSignal.any([signal, stop.signal]) : stop.signal,
  });
  const filter = async (batch: readonly JoinFrame[]) => {
    try {
      return (await isVisible()) ? batch : batch.map((frame) => redactFrame(frame, call.request.runId!));
    } catch (cause) {
      // `Unavailable` signals to the service that the caller has not left, so the run is not cancelled.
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
