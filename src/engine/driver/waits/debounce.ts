/**
 * A debounced run is a delayed run that later input replaces. Everything here is decided under the thread's claim, so no run that
 * has executed anything is ever replaced.
 */

import type { RunSpec } from "../../../run/run-record.ts";
import { liveRuns } from "../../../run/store/run-store-interface.ts";
import { isKeyThread } from "../../../run/workflow-key.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import type { RunScope } from "../../scope/run-scope.ts";

/** However long a burst lasts, a run starts after this many periods. */
export const maxDebouncePeriods = 10;

/** Returns undefined for a run that was accepted before its workflow had a key. */
export function debounceMsOf({ maxStepsPlan: plan, threadId }: RunScope): number | undefined {
  return plan.key && isKeyThread(threadId) ? plan.key.debounceMs : undefined;
}

/**
 * Whether input that is queued behind this run replaces it. Runs that have queued behind a long task find their delay over, and
 * would otherwise all execute in turn.
 */
export async function isReplacedByQueuedInput(
  saver: Saver,
  { threadId, chain, createdAtMs }: RunSpec,
  scope: RunScope,
  debounceMs: number,
): Promise<boolean> {
  const laterMs: number[] = [];
  for await (const { spec, state, ticket } of liveRuns(saver, threadId, { omitInput: true }))
    if (ticket > scope.ticket && spec.kind === "input" && !spec.chain && !state.cancelRequested)
      laterMs.push(spec.createdAtMs);
  if (laterMs.length === 0) return false;
  if (Math.max(...laterMs) + debounceMs <= scope.ports.clock.wallMs()) return true;
  // While input arrives faster than it is claimed, there is always a later run. The last one of each window is spared.
  const windowOf = (atMs: number) => Math.floor(atMs / (maxDebouncePeriods * debounceMs));
  return windowOf(Math.min(...laterMs)) <= windowOf(chain?.startedAtMs ?? createdAtMs);
}
