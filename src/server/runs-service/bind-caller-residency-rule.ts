/**
 * Wraps the runs service for callers: applies a caller's residency rule, and converts internal errors to caller-facing
 * ones.
 */

import { checkOptionNames } from "../../run/api/check-option-names.ts";
import { type Call, forward, forwardStream, interceptCalls, withMiddleware } from "../../run/api/middleware.ts";
import type { RuledRuns, RunsApi } from "../../run/api/runs-api.ts";
import type { DataApi } from "../../run/api/thread-search-and-store-api.ts";
import { rethrowAsServiceError } from "../../run/errors/transient-store-errors.ts";
import type { CallerRule } from "../../run/run-record.ts";

/** Its methods that write take the caller's rule as an extra argument, except those of `data`. */
type RuleAwareRuns = RunsApi & {
  data?(callerRule: CallerRule): DataApi;
  checkTenantAccess(call: Call): Promise<void>;
};

/** Converts errors so that a rejection of the service's own credentials is not blamed on its caller. */
export function withServiceErrors(remote: RunsApi): Required<RunsApi> {
  return withMiddleware(remote, { error: rethrowAsServiceError });
}

/** `withDefaultRule` adds the service's own rule to a caller's. */
export function createCallerApi(
  runs: RuleAwareRuns,
  withDefaultRule: (rule: CallerRule) => CallerRule = (rule) => rule,
): RuledRuns & Required<RunsApi> {
  const under = (rule: CallerRule) => bindCallerRule(runs, () => withDefaultRule(rule));
  return { ...under(undefined), under };
}

function bindCallerRule(runs: RuleAwareRuns, resolveRule: () => CallerRule): Required<RunsApi> {
  return interceptCalls({
    async unary(call) {
      const rule = call.operation.permission === "run" ? resolveRule() : undefined;
      const target = call.name in runs ? runs : (runs.data?.(rule) ?? runs);
      const extra = rule ? [rule] : [];
      const checked = checkOptionNames(call);
      if (call.request.confinedTo !== undefined) await runs.checkTenantAccess(call).catch(rethrowAsServiceError);
      return await forward(target, checked, ...extra).catch(rethrowAsServiceError);
    },
    async *stream(call) {
      try {
        const checked = checkOptionNames(call);
        if (call.request.confinedTo !== undefined) await runs.checkTenantAccess(call);
        yield* forwardStream(runs, checked);
      } catch (thrown) {
        rethrowAsServiceError(thrown);
      }
    },
  });
}
