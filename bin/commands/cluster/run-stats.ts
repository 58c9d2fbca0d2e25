/** `agentmatic runs stats`. */

import type { Command } from "commander";
import type { FailureGroup, LineStats, RunStats, WorkflowStats } from "../../../src/run/api/run-stats-api.ts";
import { parseTimeOrAge } from "../../settings/parse-time.ts";
import { formatAge, formatTable, quoteArgument } from "../output.ts";
import { toUsageRow, usageColumns } from "./format/format-calls.ts";
import { formatDuration } from "./format/format-timeline.ts";
import { withRunsClient } from "./server-connection.ts";
import { addStoreFlags, storeFlagOf } from "./store-connection.ts";

interface StatsFlags {
  readonly graph?: string;
  readonly tenant?: string;
  readonly since?: string;
  readonly until?: string;
}

const statuses = ["succeeded", "failed", "dead", "cancelled", "running", "interrupted", "queued"] as const;
const maxMessageChars = 100;

export function addStats(runs: Command): void {
  addStoreFlags(runs.command("stats"))
    .description(
      "count the runs of each workflow that are unfinished or have ended in a period, and their tokens and cost by model",
    )
    .option("--graph <name>", "show only this workflow, with its failure groups, limits and keys")
    .option("--tenant <name>", "count only this tenant's runs")
    .option("--since <time>", "start at this ISO date, or this long ago, such as 2h (default: a day before the end)")
    .option("--until <time>", "end at this ISO date, or this long ago (default: now)")
    .action(async ({ graph, tenant, since, until }: StatsFlags, command: Command) => {
      const period = { sinceMs: parseTimeOrAge("--since", since), untilMs: parseTimeOrAge("--until", until) };
      const filters = Object.entries({
        graph,
        tenant,
        "ended-since": since ?? (until ? undefined : "1d"),
        "ended-until": until,
      }).flatMap(([name, value]) => (value === undefined ? [] : [`--${name} ${quoteArgument(value)}`]));
      const listCommand = `agentmatic runs list ${filters.join(" ")} --error GROUP${storeFlagOf(command)}`;
      await withRunsClient(command, async (client, output) => {
        const stats = await client.getStats({ graph, tenant, ...period });
        output.print(stats, () => formatStats(stats, listCommand));
      });
    });
}

function formatStats(
  { sinceMs, untilMs, workflows, failures, lines, scanLimit }: RunStats,
  listCommand: string,
): string {
  const [since, until] = [sinceMs, untilMs].map((atMs) => new Date(atMs).toISOString());
  const head = ["WORKFLOW", ...statuses.map((status) => status.toUpperCase()), "OLDEST QUEUED", "MEDIAN", "P95"];
  const usageRows = workflows.flatMap(({ graph, usage = [] }) => usage.map((each) => [graph, ...toUsageRow(each)]));
  const sections = [
    `Runs that are unfinished, or ended between ${since} and ${until}`,
    workflows.length === 0 ? "no runs" : formatTable(head, workflows.map(workflowRow)),
    usageRows.length > 0 && formatTable(["WORKFLOW", ...usageColumns], usageRows),
    failures.length > 0 && formatTable(["GROUP", "RUNS", "LAST", "TASK", "MESSAGE"], failures.map(failureRow)),
    failures.length > 0 && `To list a group: ${listCommand}`,
    lines.length > 0 &&
      formatTable(["LINE", "KIND", "NAME", "VALUE", "HELD", "WAITING", "HOLDERS"], lines.map(lineRow)),
    scanLimit !== undefined && `The count stopped after ${scanLimit} records, so these numbers may be too low.`,
  ];
  return sections.filter(Boolean).join("\n\n");
}

function workflowRow({ graph, counts, oldestQueued, medianMs, p95Ms }: WorkflowStats): string[] {
  const oldest = oldestQueued ? `${oldestQueued.runId} (${formatAge(oldestQueued.sinceMs, Date.now())})` : "-";
  const durations = [medianMs, p95Ms].map((ms) => (ms === undefined ? "-" : formatDuration(ms)));
  return [graph, ...statuses.map((status) => String(counts[status])), oldest, ...durations];
}

function failureRow({ errorGroup, count, lastAtMs, node, task, message }: FailureGroup): string[] {
  const text = message.length > maxMessageChars ? `${message.slice(0, maxMessageChars)}…` : message;
  return [errorGroup, String(count), `${formatAge(lastAtMs, Date.now())} ago`, task ?? node ?? "-", text];
}

function lineRow({ line, kind, name, value, limit, holding, holders, waiting }: LineStats): string[] {
  return [line, kind, name, value || "-", `${holding} of ${limit}`, String(waiting), holders.join(" ")];
}
