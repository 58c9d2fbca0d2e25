/** Decides from a run's record how cautiously to retry it after its workers crashed. */
import type { RunRecord } from "../run-record.ts";
import type { RunSummary } from "../run-summary.ts";

/**
 * - `normal`: start at once, alongside other runs.
 * - `staggered`: start one suspect after another, so that a crash is not counted against those still waiting.
 * - `isolated`: run alone, because one more crash dead-letters the run.
 */
export type RetryMode = "normal" | "staggered" | "isolated";

/** One crash without progress is an ordinary kill, and must not slow recovery. */
const crashesBeforeStaggering = 2;

export function retryModeOf({ spec, state }: RunSummary): RetryMode {
  const lastClaimed = state.history.findLast(({ worker }) => worker !== "");
  // A `broken` attempt counts towards `maxAttempts`, but its worker survived.
  if (state.poison === 0 || lastClaimed?.reason === "broken") return "normal";
  // A dead letter's last attempt only calls the cleanup handler.
  if (state.poison >= spec.maxAttempts) return "normal";
  if (state.poison + 1 >= spec.maxAttempts) return "isolated";
  return state.poison >= crashesBeforeStaggering ? "staggered" : "normal";
}

/**
 * Sorts the most likely culprit first: most crashes, then by age. The order by age reverses with each crash, because the
 * suspect that started last before a crash probably caused it. This needs no state beyond the run records.
 */
export function compareSuspects(a: RunRecord, b: RunRecord): number {
  if (a.state.poison !== b.state.poison) return b.state.poison - a.state.poison;
  const oldestFirst = a.spec.createdAtMs - b.spec.createdAtMs || (a.spec.runId < b.spec.runId ? -1 : 1);
  return a.state.poison % 2 === 0 ? -oldestFirst : oldestFirst;
}
