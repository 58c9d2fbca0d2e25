/** `agentmatic runs show`: what a run is doing now, then its details and its timeline. */

import type { Command } from "commander";
import { AgentmaticError } from "../../../src/errors.ts";
import { type ListTasksRequest, maxTasksPerPage } from "../../../src/run/api/run-tasks-api.ts";
import type { RunResult, RunsApi, RunView } from "../../../src/run/api/runs-api.ts";
import type { Timeline, TimelineSpan } from "../../../src/run/api/timeline-and-graph-api.ts";
import { selectRunUsage } from "../../../src/run/model-usage.ts";
import { integerOption } from "../../settings/option-parsers.ts";
import { formatTable } from "../output.ts";
import { formatCalls, formatChildren, formatIndependentRuns, toUsageRow, usageColumns } from "./format/format-calls.ts";
import { formatPresent, formatRun } from "./format/format-run.ts";
import { formatTimeline } from "./format/format-timeline.ts";
import { withRunsClient } from "./server-connection.ts";
import { addStoreFlags, storeFlagOf } from "./store-connection.ts";

type ShowFlags = Pick<ListTasksRequest, "after" | "limit" | "latest"> & { readonly all?: boolean };

/** The largest page of `listChildren`. */
const maxChildren = 200;
const maxTimelinePages = 20;

export function addShow(runs: Command): void {
  addStoreFlags(runs.command("show <run>"))
    .description(
      "show what a run is waiting for, or its error or output, and its tasks, children, submitted runs, model calls and cost",
    )
    .option("--latest", "start with the end of the timeline")
    .option("--all", "also list the succeeded tasks that an agent makes for its own calls and callbacks")
    .option("--after <cursor>", "continue an earlier timeline")
    .addOption(
      integerOption(
        "--limit <n>",
        "maximum number of tasks and waits, of children, of submitted runs and of calls",
        maxTasksPerPage,
      ).default(50),
    )
    .action(async (runId: string, { after, limit, latest: fromEnd, all }: ShowFlags, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const run = await client.get(runId);
        const page = await ifReadable(
          client.listTasks({ runId: run.runId, after, limit, latest: fromEnd, waits: true, omitInternal: !all }),
        );
        const { waits = [], ...tasks } = page ?? { tasks: [], running: [] };
        const hasTasks = tasks.tasks.length > 0 || tasks.input !== undefined || tasks.next !== undefined;
        const waitsFor = run.waiting?.message;
        const listing = { runId, limit: Math.min(limit!, maxChildren) };
        const family = await ifReadable(client.listChildren(listing));
        const submitted = await ifReadable(client.listChildren({ ...listing, submitted: true }));
        const cancelled = await ifReadable(client.listChildren({ ...listing, cancelled: true }));
        const timeline = await ifReadable(readTimeline(client, runId));
        const allCalls = timeline?.calls ?? [];
        const calls = fromEnd ? allCalls.slice(-limit!) : allCalls.slice(0, limit);
        const usage = selectRunUsage(run.usage ?? [], allCalls);
        const shown = {
          ...run,
          ...(family && family.counts.total > 0 && { children: family.children, childCounts: family.counts }),
          ...(submitted?.counts.total && { submitted: submitted.children, submittedCounts: submitted.counts }),
          ...(cancelled?.counts.total && { cancelled: cancelled.children, cancelledCounts: cancelled.counts }),
          ...(calls.length > 0 && { calls }),
          ...(usage.length > 0 && { usage }),
          ...(waitsFor && { waitsFor }),
          ...(hasTasks && tasks),
          ...(waits.length > 0 && { waits }),
        };
        if (output.isJson) return output.print(shown, () => "");
        const result = await ifReadable(readResult(client, run));
        const handoffs = timeline?.segments.length ? timeline.segments.flatMap(({ history }) => history) : run.history;
        const blocks = [
          formatPresent(run, result, storeFlagOf(command)),
          formatRun(run),
          ...formatTimeline({ ...tasks, waits }, handoffs, { isContinued: after !== undefined, fromEnd }),
          ...(family?.children.length && after === undefined ? [formatChildren(family)] : []),
          ...(submitted?.children.length && after === undefined ? [formatIndependentRuns("submitted", submitted)] : []),
          ...(cancelled?.children.length && after === undefined ? [formatIndependentRuns("cancelled", cancelled)] : []),
          ...(calls.length > 0 && after === undefined ? [formatCalls(calls, allCalls.length)] : []),
          ...(usage.length > 0 && after === undefined ? [formatTable(usageColumns, usage.map(toUsageRow))] : []),
        ];
        output.print(shown, () => blocks.join("\n\n"));
        if (timeline?.isPartial) output.note("The timeline is too long to read in full, so some calls are not shown.");
        if (!page)
          output.note(
            "The timeline is not shown: the run's residency rule excludes this region, or the server is too old.",
          );
      });
    });
}

/** Returns the first page's segments, and the model and tool calls of all pages up to a limit. */
async function readTimeline(
  client: Required<RunsApi>,
  runId: string,
): Promise<Pick<Timeline, "segments"> & { readonly calls: TimelineSpan[]; readonly isPartial: boolean }> {
  const pages = [await client.getTimeline({ runId })];
  while (pages.at(-1)!.progress === "more" && pages.length < maxTimelinePages)
    pages.push(await client.getTimeline({ runId, after: pages.at(-1)!.cursor }));
  const spans = pages.flatMap(({ steps }) => steps.flatMap((step) => step.spans));
  const calls = spans.filter(({ kind }) => kind === "model" || kind === "tool").sort((a, b) => a.startMs - b.startMs);
  return { segments: pages[0]!.segments, calls, isPartial: pages.at(-1)!.progress === "more" };
}

/** `wait` would stay until a paused run continues, so its questions are read from its checkpoint. */
async function readResult(
  client: RunsApi,
  { runId, threadId, status, checkpointId }: RunView,
): Promise<Pick<RunResult, "output" | "interrupts"> | undefined> {
  if (status === "succeeded") return await client.wait(runId);
  if (status !== "interrupted" || !threadId || !checkpointId) return undefined;
  return { output: null, interrupts: (await client.getState({ threadId, checkpointId })).interrupts };
}

/** Returns undefined if the server is too old for the call, or if the caller may see the run's status but not its content. */
async function ifReadable<T>(call: Promise<T>): Promise<T | undefined> {
  try {
    return await call;
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "Unsupported", "ResidencyViolation")) return undefined;
    throw thrown;
  }
}
