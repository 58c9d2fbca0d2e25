/** Notices that another run or a signal has narrowed a thread's residency rule to exclude the worker that executes it (P28). */

import type { ResidencyEnforcer } from "../../../run/residency/residency-enforcer.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../util/override-methods.ts";

export interface ThreadRuleWatcher {
  /** Reads the rule alongside each commit that the run continues after. */
  readonly saver: Saver;
  isExcluded(): boolean;
}

/** Returns undefined in the store's zone, which a zone's rule cannot exclude, so that ordinary runs pay nothing. */
export function watchThreadRule(
  saver: Saver,
  enforcer: ResidencyEnforcer,
  threadId: string,
): ThreadRuleWatcher | undefined {
  if (!enforcer.isOutsideStoreZone(threadId)) return undefined;
  let isExcluded = false;
  const readRule = async () => {
    if (!enforcer.isInside(await enforcer.threadRule(threadId))) isExcluded = true;
  };
  const commit: Saver["commit"] = async (batch) => {
    // A failed read must not hide the commit's outcome. The next commit repeats it.
    const reading = batch.some(({ finish }) => !finish) && readRule().catch(() => undefined);
    const [results] = await Promise.all([saver.commit(batch), reading]);
    return results;
  };
  return { saver: overrideMethods<Saver>(saver, { commit }), isExcluded: () => isExcluded };
}
