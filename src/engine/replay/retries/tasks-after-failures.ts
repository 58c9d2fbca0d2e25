/** Keeps the result and idempotency key of a task in a `catch` block from the next task, if a retry no longer enters that block. */
import { type EarlierCall, hashArguments } from "../../durable-calls/call-signature.ts";
import type { CallIdentity } from "../../tasks/call-types.ts";
import type { TaskAttempt } from "../../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "../replay-problems.ts";
import { childFailureSuffix, ignoresArguments, precedingFailure } from "./calls-after-failures.ts";

type Identity = CallIdentity<TaskAttempt>;

/** Returns what to add to the identity of a task. */
export function describeTaskAfterFailure(
  call: Call,
  identity: Identity,
  problems: ReplayProblems,
): Pick<Identity, "after" | "isOtherCall"> {
  // An ID identifies the call whatever precedes it.
  const failed = (call.id ?? identity.sharedId) ? undefined : identity.owner.failures.lastId;
  const after = failed === undefined ? undefined : precedingFailure(failed, hashArguments(call.args), call.code);
  return { after, isOtherCall: (earlier, id) => isOtherCall(call, { ...identity, after }, earlier, id, problems) };
}

function isOtherCall(
  call: Call,
  identity: Identity,
  earlier: EarlierCall,
  id: string,
  problems: ReplayProblems,
): boolean {
  if (!earlier.after) return false;
  const { name, code } = call;
  const [failed, args, path] = earlier.after;
  const hasSameName = earlier.name === name;
  // The mismatch is then reported, because a new ID would repeat a finished task.
  if (!hasSameName && failed.endsWith(childFailureSuffix) && isStoredAhead(call, identity)) return false;
  const isEqual = hasSameName && args === hashArguments(call.args);
  const hasFailedAgain = failed === identity.after?.[0];
  const isDescribed = path && code?.isDescribedBy(call.args, path);
  const comparison = path && code?.compare(path, isEqual && isDescribed);
  const mayRepeat = isEqual || hasFailedAgain || (hasSameName && ignoresArguments(failed, comparison));
  if (comparison === "other" && isEqual && !code!.hasOtherSource(path!)) problems.warnOfBothPaths(call);
  if (comparison === "other" || !mayRepeat) return true;
  // The call of an independent branch follows the same result as before, and comes before the failed call has ended.
  const followsOutcome =
    path?.branch || identity.owner.runningChildren === 0 || (earlier.turn && earlier.turn !== identity.signature?.turn);
  if (comparison === "same" && !isDescribed && followsOutcome) problems.warnOncePerNode("replay-closure-kept", call);
  const hasChanged = !isEqual && comparison === "same" && !hasFailedAgain;
  if (comparison !== "unknown" && comparison !== "unproven" && !hasChanged) return false;
  // An execution before a deploy may have told the two apart.
  if (!hasSameName || identity.owner.options.calls.stored(`${id}+`)?.name === name) return true;
  if (!identity.owner.isOver) problems.failOrWarn("replay-after-failure", call);
  return false;
}

function isStoredAhead({ name, code }: Call, { owner, slot }: Identity): boolean {
  for (let index = Number(slot) + 1; ; index++) {
    const stored = owner.options.calls.stored(`${owner.taskId}/${index}`);
    const path = stored?.after?.[2];
    if (!path) return false;
    if (stored.name === name && code?.compare(path) !== "other") return true;
  }
}
