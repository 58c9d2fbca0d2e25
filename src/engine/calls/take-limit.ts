/** Implements `ctx.limit`. */

import { currentBody } from "../graph/nodes/body-context.ts";
import { internalTasks, limitTaskName } from "../graph/nodes/durable-task-options.ts";
import { repeatable } from "../graph/nodes/repeatable.ts";
import type { LimitPolicy } from "../policy/rate-limit/limit-policy.ts";
import type { LimitPass } from "../policy/rate-limit/limit-registry.ts";
import { isOldStep } from "../replay/old-steps/is-old-step.ts";
import type { TaskAttempt } from "../scope/task-attempt.ts";
import { acquireSharedLimit } from "./tasks/shared-rate-limit.ts";
import { callTask } from "./tasks/task-call.ts";

const callCounts: WeakMap<TaskAttempt, number> = new WeakMap();

/** In a workflow's body the call is a task, so that a replay does not count it again. Elsewhere, the work that it guards is repeated too. */
export function takeLimit(attempt: TaskAttempt, policy: LimitPolicy): Promise<LimitPass> {
  const acquire = () => {
    const { caller } = attempt;
    return acquireSharedLimit(attempt.options.scope, policy, caller.signal, () => caller.heartbeat(), caller);
  };
  // An old step identifies its tasks by position, so one more would shift them.
  if (!attempt.body || currentBody() !== attempt.body || isOldStep(attempt))
    return attempt.caller.watchRejection(repeatable(acquire));

  let pass: LimitPass | undefined;
  const run = async () => {
    pass = await acquire();
  };
  internalTasks.add(run);
  // The calls return nothing, so it does not matter which of two branches gets which number.
  const id = (callCounts.get(attempt) ?? 0) + 1;
  callCounts.set(attempt, id);
  const taken = callTask(attempt, { name: limitTaskName, id, policies: {} }, [], run);
  return attempt.watchRejection(taken.then(() => ({ used: (tokens) => pass?.used(tokens) })));
}
