import { AgentmaticError } from "../../errors.ts";

/** Each follows `retry-` in the error's `details.reason`. */
export type RetryRefusal =
  | "not-failed"
  | "not-halted"
  | "not-a-workflow"
  | "thread-advanced"
  | "not-found"
  | "no-input"
  | "replaced"
  | "ambiguous"
  | "needs-siblings"
  | "needs-confirm"
  | "cleaned-up"
  | "outcome-unknown"
  | "passes-signal"
  | "passes-child";

export function refuseRetry(reason: RetryRefusal, text: string): AgentmaticError {
  const details = { reason: `retry-${reason}` };
  return new AgentmaticError("FailedPrecondition", `Cannot retry the run: ${text}.`, { details });
}

export function refuseAfterCleanup(fact: string): AgentmaticError {
  const fix = "To continue it without what that has released, pass afterCleanup: true, or --after-cleanup";
  return refuseRetry("cleaned-up", `${fact}. ${fix}`);
}

export function isRetryRefusal(thrown: unknown): boolean {
  return AgentmaticError.is(thrown, "FailedPrecondition") && String(thrown.details.reason).startsWith("retry-");
}
