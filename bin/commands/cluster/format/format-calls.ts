/** Formats a run's children, the runs that it has submitted or cancelled, and its model and tool calls. */

import type { ChildrenPage, ChildView } from "../../../../src/run/api/child-runs-api.ts";
import type { TimelineSpan } from "../../../../src/run/api/timeline-and-graph-api.ts";
import type { ModelUsage } from "../../../../src/run/model-usage.ts";
import { formatTable } from "../../output.ts";
import { formatDuration, shorten } from "./format-timeline.ts";

const maxErrorChars = 200;

export function formatChildren({ counts, children }: ChildrenPage): string {
  const rows = children.map((child) => {
    const { runId, graph, status, detached } = child;
    return [runId, graph, detached ? `${status} (detached)` : status, formatDetails(child)];
  });
  const table = formatTable(["CHILD", "GRAPH", "STATUS", "DETAILS"], rows);
  if (counts.total === children.length) return table;
  const { total, unfinished, succeeded, failed, cancelled } = counts;
  return `${table}\n${children.length} of ${total} children: ${unfinished} unfinished, ${succeeded} succeeded, ${failed} failed, ${cancelled} cancelled`;
}

export function formatIndependentRuns(relation: "submitted" | "cancelled", { counts, children }: ChildrenPage): string {
  const rows = children.map((child) => [child.runId || "-", child.graph, child.status, formatDetails(child)]);
  const table = formatTable([relation.toUpperCase(), "GRAPH", "STATUS", "DETAILS"], rows);
  return counts.total === children.length ? table : `${table}\n${children.length} of ${counts.total} ${relation} runs`;
}

function formatDetails({ run, problem }: ChildView): string {
  return shorten(run?.error?.message ?? run?.waiting?.message ?? problem ?? "", maxErrorChars);
}

/** `total` includes the calls that are not shown. */
export function formatCalls(calls: readonly TimelineSpan[], total: number): string {
  const rows = calls.map(({ kind, name, outcome, durationMs, inputTokens, outputTokens, cost }) => [
    `${kind} ${name}`,
    outcome,
    formatDuration(durationMs),
    kind === "model" ? `${inputTokens} in, ${outputTokens} out` : "",
    cost ? formatCost(cost) : "",
  ]);
  const table = formatTable(["CALL", "OUTCOME", "DURATION", "TOKENS", "COST"], rows);
  return calls.length === total ? table : `${table}\n${calls.length} of ${total} calls`;
}

export const usageColumns: readonly string[] = ["MODEL", "CALLS", "INPUT TOKENS", "OUTPUT TOKENS", "COST"];

export function toUsageRow({ model, calls, inputTokens, outputTokens, cost }: ModelUsage): string[] {
  return [model, String(calls), String(inputTokens), String(outputTokens), cost ? formatCost(cost) : "-"];
}

/** Prices name no currency, and one call often costs a fraction of a cent. */
function formatCost(cost: number): string {
  const digits = cost < 1 ? { maximumSignificantDigits: 3 } : { minimumFractionDigits: 2, maximumFractionDigits: 2 };
  return cost.toLocaleString("en", { ...digits, useGrouping: false });
}
