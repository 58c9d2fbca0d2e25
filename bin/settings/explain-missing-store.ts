import { AgentmaticError } from "../../src/errors.ts";

const fix = "Check the store's URL. A store is created when an app or a worker first starts on it.";

/** Replaces the advice to call `setup()` in the error of a missing store, because a CLI user cannot call it. */
export function explainMissingStore(thrown: unknown): unknown {
  if (!AgentmaticError.is(thrown, "FailedPrecondition")) return thrown;
  const { code, message, details } = thrown;
  const [fact, ownAdvice] = message.split(/[;:] (?:run|call) setup\(\)[^.]*\.? ?/);
  if (details.reason !== "not-set-up" || ownAdvice === undefined) return thrown;
  // A command such as `check` has already added advice that fits it better.
  return new AgentmaticError(code, `${fact}. ${ownAdvice || fix}`, { details });
}
