/** Condenses the previews of many repairs, for the command line and the console. */
import type { RepairPreview } from "./repair-api.ts";

export interface RepairSummary {
  /** The number of runs that are not skipped. */
  readonly count: number;
  /** Each effect, with the number of runs that have it. */
  readonly effects: readonly { readonly text: string; readonly count: number }[];
  /** The skipped runs by reason, with the first one's message. It begins with "For example" if the others' differ. */
  readonly skipped: readonly { readonly reason: string; readonly message: string; readonly runIds: string[] }[];
}

export function summarizeRepairs(
  previews: readonly (Pick<RepairPreview, "skipped" | "effects"> & { readonly runId: string })[],
): RepairSummary {
  const counts = new Map<string, number>();
  const byReason = new Map<string, { readonly messages: Set<string>; readonly runIds: string[] }>();
  for (const { runId, skipped, effects } of previews) {
    if (skipped) {
      const group = byReason.get(skipped.reason) ?? { messages: new Set(), runIds: [] };
      group.messages.add(skipped.message);
      group.runIds.push(runId);
      byReason.set(skipped.reason, group);
    } else for (const text of effects) counts.set(text, (counts.get(text) ?? 0) + 1);
  }
  return {
    count: previews.filter(({ skipped }) => !skipped).length,
    effects: [...counts].map(([text, count]) => ({ text, count })),
    skipped: [...byReason].map(([reason, { messages, runIds }]) => {
      const [first = ""] = messages;
      return { reason, message: messages.size > 1 ? `For example: ${first}` : first, runIds };
    }),
  };
}
