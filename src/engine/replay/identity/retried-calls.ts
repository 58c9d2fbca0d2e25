/** Compares a call with the one that another attempt of its function has stored. */

import type { AgentmaticError } from "../../../errors.ts";
import type { StoredCallInput } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import { defaultGraphName } from "../../graph/execution-plan.ts";
import { type CallFields, hashArguments } from "../../records/calls/stored-call.ts";
import type { CallRecord } from "./call-log.ts";
import type { CallRequest } from "./call-request.ts";
import { describeCall, exampleWithId, refusal } from "./problems.ts";

type RetryCounts = CallFields["retryCounts"];

/** The result is positive if `a` belongs to a later attempt than `b`, and 0 for the same one. */
export function compareAttempts(a: RetryCounts = [], b: RetryCounts = []): number {
  for (let depth = 0; depth < Math.max(a.length, b.length); depth++) {
    const difference = (a[depth] ?? 0) - (b[depth] ?? 0);
    if (difference !== 0) return difference;
  }
  return 0;
}

/** Returns the fields that `checkRetriedInput` compares. */
export function buildInputFields(request: CallRequest, argumentHash: string, retryCounts: RetryCounts): CallFields {
  const { context, plan } = request;
  // Graphs without a name share one, so only their structure tells a fallback from the first choice.
  const settings = plan?.name === defaultGraphName ? [context, plan.version] : context === undefined ? [] : [context];
  return {
    ...(argumentHash && { argumentHash }),
    ...(settings.length > 0 && { contextHash: hashArguments(settings) }),
    ...(retryCounts && { retryCounts }),
  };
}

/** Returns an error if a retry gives a finished subgraph or child other input. Only an `id` can say whether it should run again. */
export function checkRetriedInput(
  request: CallRequest,
  given: CallFields,
  stored: CallRecord,
): AgentmaticError | undefined {
  const runsGraph = request.kind === "subgraph" || request.series?.[0] === "child";
  if (!runsGraph || "thrown" in stored.outcome || compareAttempts(given.retryCounts, stored.retryCounts) <= 0)
    return undefined;
  const hasSameArguments = !stored.argumentHash || stored.argumentHash === given.argumentHash;
  if (hasSameArguments && stored.contextHash === given.contextHash) return undefined;
  const [reuse, repeat] = ['"once"', "String(ctx.retryAttempt)"].map((id) => exampleWithId(request, id));
  const text = `${describeCall(request)} has finished in an earlier attempt, and this retry gives it other input, or calls another definition of that name. To keep the first output, write ${reuse}. To run it in each attempt, write ${repeat}.`;
  return refusal("replay-input-changed", text);
}

/** Returns what `checkResumedInput` compares. A call with an `id` has nothing. */
export function toStoredInput({ argumentHash, retryCounts = [] }: CallFields): StoredCallInput | undefined {
  return argumentHash ? [argumentHash, ...retryCounts] : undefined;
}

/**
 * Throws if a retry gives other input to a subgraph or child that would continue from its checkpoint, and so ignore that input. Its `context`
 * may change, because the remaining nodes get the new one.
 */
export function checkResumedInput(
  request: Pick<CallRequest, "kind" | "name" | "args">,
  [givenHash, ...givenCounts]: StoredCallInput,
  [storedHash, ...storedCounts]: StoredCallInput,
): void {
  if (givenHash === storedHash || compareAttempts(givenCounts, storedCounts) <= 0) return;
  const [resume, restart] = ['"once"', "String(ctx.retryAttempt)"].map((id) => exampleWithId(request, id));
  const text = `${describeCall(request)} has started in an earlier attempt, and this retry gives it other input. To continue it with the first input, write ${resume}. To start it again in each attempt, write ${restart}.`;
  throw refusal("replay-input-changed", text);
}
