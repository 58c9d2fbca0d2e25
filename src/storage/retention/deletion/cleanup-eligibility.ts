/** Determines from a thread's run records whether it may be cleaned up. */

import { importGraph } from "../../../run/lifecycle/claim-only-runs.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { listThreadRuns } from "../../../run/store/run-store-interface.ts";
import { pendingInterrupts } from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { pendingWaits } from "../../waits/pending-waits.ts";

/** Returns the thread's runs, newest first. */
export async function loadThreadRuns(saver: Saver, threadId: string): Promise<RunRecord[]> {
  return (await listThreadRuns(saver, threadId)).reverse();
}

/** Returns true if the thread is paused at an interrupt, a tool approval, a wait or a breakpoint. `runs` are newest first. */
export async function awaitsResume(saver: Saver, threadId: string, runs: readonly RunRecord[]): Promise<boolean> {
  if (runs.some(({ state }) => state.pause)) return true;
  // The question of a failed run or an imported thread can still be answered.
  const current = await saver.get(threadId, "");
  if (current && pendingInterrupts(current).some(({ wait }) => !wait)) return true;
  // An imported wait has no run, and stays paused until it is resumed.
  return runs[0]?.spec.graph.name === importGraph.name && pendingWaits(current).length > 0;
}
