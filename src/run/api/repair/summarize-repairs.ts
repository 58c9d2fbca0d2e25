/** Condenses the previews and the outcomes of many repairs, for the command line and the console. */
import { shortenText } from "../../../errors.ts";
import type { PlannedRepair, RepairOutcome, RepairSubject } from "./repair-planner.ts";

export interface CountedText {
  readonly text: string;
  readonly count: number;
}

export interface RepairSummary {
  /** The number of runs that are not skipped. */
  readonly count: number;
  /** Each effect, with the number of runs that have it. */
  readonly effects: readonly CountedText[];
  /** The most frequent error messages of the runs that are not skipped, and a row for the rest. Empty if all are equal. */
  readonly messages: readonly CountedText[];
  /** The skipped runs by reason, with the first one's message. It begins with "For example" if the others' differ. */
  readonly skipped: readonly { readonly reason: string; readonly message: string; readonly runIds: string[] }[];
}

const maxListedMessages = 5;
const maxMessageChars = 200;

export function summarizeRepairs(previews: readonly PlannedRepair<RepairSubject>[]): RepairSummary {
  const byReason = new Map<string, { readonly messages: Set<string>; readonly runIds: string[] }>();
  for (const { runId, skipped } of previews) {
    if (!skipped) continue;
    const group = byReason.get(skipped.reason) ?? { messages: new Set(), runIds: [] };
    group.messages.add(skipped.message);
    group.runIds.push(runId);
    byReason.set(skipped.reason, group);
  }
  const selected = previews.filter(({ skipped }) => !skipped);
  return {
    count: selected.length,
    effects: countTexts(selected.flatMap(({ effects }) => effects)),
    messages: listMessages(selected.map(({ run }) => run)),
    skipped: [...byReason].map(([reason, { messages, runIds }]) => {
      const [first = ""] = messages;
      return { reason, message: messages.size > 1 ? `For example: ${first}` : first, runIds };
    }),
  };
}

export function countOutcomes(outcomes: readonly RepairOutcome[]): Record<RepairOutcome["result"], number> {
  const counts = { applied: 0, repeated: 0, outdated: 0, refused: 0 };
  for (const { result } of outcomes) counts[result]++;
  return counts;
}

/** A failure group ignores numbers and IDs, so only its messages show whether one repair suits all of its runs. */
function listMessages(runs: readonly RepairSubject[]): CountedText[] {
  const messages = countTexts(runs.flatMap(({ error }) => error?.cause?.message || error?.message || []));
  if (messages.length < 2) return [];
  const others = messages.sort((a, b) => b.count - a.count).splice(maxListedMessages);
  const listed = messages.map(({ text, count }) => ({
    text: shortenText(text, maxMessageChars),
    count,
  }));
  if (others.length === 0) return listed;
  const text = others.length === 1 ? "(1 other message)" : `(${others.length} other messages)`;
  return [...listed, { text, count: others.reduce((sum, { count }) => sum + count, 0) }];
}

function countTexts(texts: readonly string[]): CountedText[] {
  const counts = new Map<string, number>();
  for (const text of texts) counts.set(text, (counts.get(text) ?? 0) + 1);
  return [...counts].map(([text, count]) => ({ text, count }));
}
