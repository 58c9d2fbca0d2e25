/** Condenses the previews of many repairs, for the command line and the console. */
import type { RepairPreview } from "./repair-api.ts";

export interface RepairSummary {
  /** The number of runs that are not skipped. */
  readonly count: number;
  /** Each effect, with the number of runs that have it. */
  readonly effects: readonly { readonly text: string; readonly count: number }[];
  /** The skipped runs by reason, with the first one's message. */
  readonly skipped: readonly { readonly reason: string; readonly message: string; readonly runIds: string[] }[];
}

export function summarizeRepairs(
  previews: readonly (Pick<RepairPreview, "skipped" | "effects"> & { readonly runId: string })[],
): RepairSummary {
  const counts = new Map<string, number>();
  const byReason = new Map<string, RepairSummary["skipped"][number]>();
  for (const { runId, skipped, effects } of previews) {
    if (skipped) {
      if (!byReason.has(skipped.reason)) byReason.set(skipped.reason, { ...skipped, runIds: [] });
      byReason.get(skipped.reason)!.runIds.push(runId);
    } else for (const text of effects) counts.set(text, (counts.get(text) ?? 0) + 1);
  }
  return {
    count: previews.filter(({ skipped }) => !skipped).length,
    effects: [...counts].map(([text, count]) => ({ text, count })),
    skipped: [...byReason.values()],
  };
}
