/** Notices that another run or a signal has narrowed a thread's residency rule to exclude the worker that executes it (P28). */

import type { ResidencyEnforcer } from "../../../run/residency/residency-enforcer.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../util/override-methods.ts";

export interface ThreadRuleWatcher {
  /** Reads the rule alongside each commit that the run continues after. */
  readonly saver: Saver;
  /** Also true after a failed read. The run is then handed off, and its next claim reads the rule again. */
  mayBeExcluded(): boolean;
}

/** Returns undefined in the store's zone, which a zone's rule cannot exclude, so that ordinary runs pay nothing. */
export function watchThreadRule(
  saver: Saver,
  enforcer: ResidencyEnforcer,
  threadId: string,
): ThreadRuleWatcher | undefined {
  if (!enforcer.isOutsideStoreZone(threadId)) return undefined;
  let mayBeExcluded = false;
  const readRule = async () => {
    // A failed read must not hide the commit's outcome.
    const isInside = await enforcer.mayReadRun({ threadId }).catch(() => false);
    mayBeExcluded ||= !isInside;
  };
  const commit: Saver["commit"] = async (batch) => {
    const reading = batch.some(({ finish }) => !finish) && readRule();
    const [results] = await Promise.all([saver.commit(batch), reading]);
    return results;
  };
  return { saver: overrideMethods<Saver>(saver, { commit }), mayBeExcluded: () => mayBeExcluded };
}
