/** What the engine promises for each class of program. */
import { isDeepStrictEqual } from "node:util";
import { AgentmaticError } from "../../../src/mod.ts";
import type { Trial } from "./driver.ts";
import { hasSwallowedPause } from "./interpreter.ts";
import type { Violation } from "./monitor.ts";
import { plannedMessage } from "./planned-errors.ts";
import { allSteps, blocksOf, contains, isConcurrent, type Program, type Step, swallowsPauses } from "./program.ts";
import type { Reference } from "./reference.ts";

/** A trial must match the reference, or end in a replay error that its program allows. It may never use a wrong value. */
export function judge(program: Program, reference: Reference, { outcome, violation }: Trial): Violation | undefined {
  if (violation) return violation;
  if (!outcome) return { kind: "the run never finished", detail: "" };
  const actual = "error" in outcome ? { error: plannedMessage(outcome.error) ?? outcome.error } : outcome;
  if (isDeepStrictEqual(actual, reference.outcome)) return undefined;
  if ("error" in actual && actual.error instanceof Error) return judgeError(program, reference, actual.error);
  const detail = `got ${JSON.stringify(actual)}, expected ${JSON.stringify(reference.outcome)}`;
  return {
    kind: "output" in actual && hasSwallowedPause(actual.output) ? "a pause was skipped" : "the result was wrong",
    detail,
  };
}

function judgeError(program: Program, reference: Reference, error: Error): Violation | undefined {
  const { code, details } = AgentmaticError.from(error);
  const detail = `${code}: ${error.message}`;
  if (!/replay/i.test(error.message)) return { kind: "the run failed with an unexpected error", detail };
  if (!mayBeRefused(program, reference)) return { kind: "a valid program was refused", detail };
  if (program.isStrict && (code !== "FailedPrecondition" || !details.reason))
    return { kind: "a strict refusal was not a FailedPrecondition with details.reason", detail };
  return undefined;
}

function mayBeRefused(program: Program, { hasEqualCalls }: Reference): boolean {
  if (program.hasIds || program.hasPauseIds) return false;
  const hasIo = contains(program.body, "io");
  const asksInBranches = asksWithin(program, isConcurrent);
  const catchesQuestion = asksWithin(program, (step) => swallowsPauses(step) || step.kind === "guard");
  // A task's wait for another task's promise counts as plain I/O.
  if (program.isStrict) return hasIo || contains(program.body, "shared") || asksInBranches || catchesQuestion;
  return (asksInBranches || catchesQuestion) && (hasEqualCalls || hasEqualCleanup(program));
}

/** The reference never runs a `catch` block that handles a pause, and so does not count its calls. */
function hasEqualCleanup({ body }: Program): boolean {
  const cleanups = allSteps(body).flatMap((step) =>
    step.kind === "guard" && step.clause === "catch" ? step.cleanup : [],
  );
  return cleanups.some((step) => step.kind === "task" && step.args !== "distinct");
}

function asksWithin({ body }: Program, isEnclosing: (step: Step) => boolean): boolean {
  const guardedBlocks = (step: Step) => (step.kind === "try" ? [step.body] : blocksOf(step));
  return allSteps(body).some((step) => isEnclosing(step) && contains(guardedBlocks(step).flat(), "question"));
}
