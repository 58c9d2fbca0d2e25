/** A workflow whose seed and start time are in its record can run its first task before its first checkpoint is stored. */

import { START } from "../graph/execution-plan.ts";
import type { RuntimeContext } from "../scope/runtime-context.ts";
import type { RecordedStart } from "../step/graph-loop.ts";

/** Call this before the first commit of a thread. Every attempt gets the same `bodyStart`, because an earlier one may have used it. */
export function findRecordedStart({ claim, plan, scope }: RuntimeContext): RecordedStart | undefined {
  const { spec, state, ticket } = claim.record;
  // A later run of the thread may have been queued for any time.
  if (spec.seed === undefined || ticket !== 1) return undefined;
  // A cleanup handler runs only for work that has a checkpoint. A schema may give another attempt another input, such as a random default.
  const needsCheckpoint =
    plan.cleanup ||
    plan.isTurn ||
    scope.settings.chat ||
    plan.channels.get(START)?.schema ||
    scope.wants("checkpoints");
  return {
    bodyStart: { seed: spec.seed, atMs: spec.createdAtMs, rules: 2 },
    defersCheckpoint: !needsCheckpoint && state.attempt === 1 && scope.journal.durable,
  };
}
