/** Finds the call whose final failure has ended a run, and the `from` that selects it. */

import type { RetryFrom } from "../../../run/api/retry-api.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { createCallSelector } from "../../../storage/checkpoint/format/discarded-calls.ts";
import { readProperty } from "../../../util/read-property.ts";
import { finalFailureHint } from "../../replay/failures/retryable-failures.ts";
import { listMatchingCalls, pathOfCall } from "./find-retry-start.ts";
import type { StepCall } from "./list-step-calls.ts";
import { overlaps } from "./plan-retry.ts";

/** The run's error has only the start of a long message. */
const maxComparedChars = 2_000;

/** Only the engine knows whether the function threw a call's own error. It says so in the run's error. */
export function hasFinalFailure({ state }: RunRecord): boolean {
  return state.status === "failed" && state.outcome?.error?.message.includes(finalFailureHint) === true;
}

/**
 * Returns the call that the hint in the run's error names. Without a hint, it returns the latest final failure whose message the error
 * quotes, but only if all failures are final, since a plain retry repeats any other.
 */
export function findFailedCall(run: RunRecord, calls: ReadonlyMap<string, StepCall>): StepCall | undefined {
  const message = run.state.status === "failed" ? (run.state.outcome?.error?.message ?? "") : "";
  const failed = [...calls.values()].filter(({ status }) => status === "failed");
  const final = failed.filter(({ finalFailure }) => finalFailure).sort((a, b) => b.seq! - a.seq!);
  const isQuoted = ({ finalFailure }: StepCall) => {
    const own = readProperty(finalFailure!.thrown, "message");
    return typeof own === "string" && own !== "" && message.includes(own.slice(0, maxComparedChars));
  };
  if (!hasFinalFailure(run)) return final.length === failed.length ? final.find(isQuoted) : undefined;
  const named = final.filter(({ name }) =>
    [`"${name}"`, `${name}()`].some((call) => message.includes(`${call} ${finalFailureHint}`)),
  );
  // Other calls of that name may have failed with errors that the workflow has handled.
  const last = named.find(isQuoted) ?? named[0];
  // Parallel calls that fail alike cannot be told apart. A retry from the first of them can cover the others.
  const isParallel = (call: StepCall) => !call.latest || (overlaps(last!, call) && overlaps(call, last!));
  return named.filter(isQuoted).findLast(isParallel) ?? last;
}

/** Returns the `from` that selects the call. If name and `id` are ambiguous, as they can be for subgraphs, its path serves as the `id`. */
export function selectCall(calls: ReadonlyMap<string, StepCall>, call: StepCall): RetryFrom {
  const from = createCallSelector(calls)(call.taskId);
  const found = from ? listMatchingCalls(calls, from, new Set()) : [];
  return from && found.length === 1 && found[0] === call ? from : { name: call.name!, id: pathOfCall(call) };
}
