/** Determines from a thread's run records whether it may be cleaned up. */

import { importGraph } from "../../../run/lifecycle/claim-only-runs.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { eachRun, maxRunsPerQuery } from "../../../run/store/run-store-interface.ts";
import { pendingInterrupts } from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { pendingWaits } from "../../waits/pending-waits.ts";
import { readActiveWaits } from "../../waits/read-wait-status.ts";

/** Returns the thread's runs, newest first. */
export async function loadThreadRuns(saver: Saver, threadId: string): Promise<RunRecord[]> {
  const runs: RunRecord[] = [];
  for await (const run of eachRun(saver, { threadId, limit: maxRunsPerQuery })) runs.push(run);
  return runs.sort((a, b) => b.ticket - a.ticket);
}

/** Returns true if the thread is paused at an interrupt, a tool approval, a wait or a breakpoint. `runs` are newest first. */
export async function awaitsResume(saver: Saver, threadId: string, runs: readonly RunRecord[]): Promise<boolean> {
  // A breakpoint stores no interrupt, so only the run's status reveals it. `updateState` leaves the thread paused.
  if (runs.find(({ spec, state }) => spec.kind !== "update" && !state.outcome?.skipped)?.state.status === "interrupted")
    return true;
  // A resume that was rejected or cancelled is the newest run, but its interrupt is still pending.
  const current = await saver.get(threadId, "");
  if (current && pendingInterrupts(current).some(({ wait }) => !wait)) return true;
  // An imported wait has no timer, and stays paused until it is resumed.
  if (runs[0]?.spec.graph.name === importGraph.name && pendingWaits(current).length > 0) return true;
  return (await readActiveWaits(saver, threadId, current)).length > 0;
}

/** Returns true if the thread is in a durable wait with a time limit, and so will resume automatically. */
export async function awaitsTimer(saver: Saver, threadId: string): Promise<boolean> {
  const waits = await readActiveWaits(saver, threadId, await saver.get(threadId, ""));
  return waits.some(({ wait }) => wait.untilMs !== undefined);
}
