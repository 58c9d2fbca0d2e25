/** `agentmatic runs list`, `runs search` and `threads search`. */

import type { Command } from "commander";
import type { RunView } from "../../../src/run/api/runs-api.ts";
import {
  type ThreadStatus,
  type ThreadView,
  threadStatuses,
} from "../../../src/run/api/thread-search-and-store-api.ts";
import { runStatuses } from "../../../src/run/run-record.ts";
import { integerOption } from "../../settings/option-parsers.ts";
import { formatAge, formatTable, previewJson, quoteArgument } from "../output.ts";
import {
  addFilters,
  addRunFilters,
  type FilterFlags,
  parseFilters,
  parseRunFilters,
  type RunFilterFlags,
} from "./filter-flags.ts";
import { formatRunRow, formatStatus } from "./format/format-run.ts";
import { maxPageSize, withRunsClient } from "./server-connection.ts";
import { addStoreFlags } from "./store-connection.ts";

interface PageFlags {
  readonly after?: string;
  readonly limit: number;
}

const searchColumns = ["STATUS", "GRAPH", "AGE", "METADATA"];

export function addRunLists(runs: Command): void {
  const list = runs.command("list").description("list runs, newest first");
  addRunList(list, ["RUN", "STATUS", "GRAPH", "THREAD", "AGE", "WAITING"], formatRunRow);
  addRunList(runs.command("search").description("list runs with their metadata"), ["RUN", ...searchColumns], runRow);
}

export function addThreadSearch(threads: Command): void {
  const command = threads.command("search").description("find threads, newest first");
  addPaging(addFilters(command, threadStatuses), "threads").action((flags: FilterFlags<ThreadStatus> & PageFlags) =>
    withRunsClient(command, async (client, output) => {
      const page = await client.searchThreads({ ...parseFilters(flags), after: flags.after, limit: flags.limit });
      output.print(page, () => formatPage(["THREAD", ...searchColumns], page.threads.map(threadRow), page.next));
    }),
  );
}

function addRunList(command: Command, head: readonly string[], toRow: (run: RunView) => readonly string[]): void {
  addPaging(addRunFilters(command, runStatuses), "runs").action((flags: RunFilterFlags & PageFlags) =>
    withRunsClient(command, async (client, output) => {
      const page = await client.searchRuns({ ...parseRunFilters(flags), after: flags.after, limit: flags.limit });
      output.print(page, () => formatPage(head, page.runs.map(toRow), page.next));
    }),
  );
}

function addPaging(command: Command, noun: string): Command {
  return addStoreFlags(command)
    .option("--after <cursor>", "continue an earlier list")
    .addOption(integerOption("--limit <n>", `maximum number of ${noun}`, maxPageSize).default(50));
}

function runRow(run: RunView): string[] {
  const { runId, graph, createdAtMs, metadata = {}, waiting } = run;
  const status = run.status === "queued" && waiting ? `queued (${waiting.reason})` : formatStatus(run);
  return [runId, status, graph.name, formatAge(createdAtMs, Date.now()), previewJson(metadata, 60)];
}

function threadRow({ threadId, status, graph = "-", createdAtMs, metadata }: ThreadView): string[] {
  return [threadId, status, graph, formatAge(createdAtMs, Date.now()), previewJson(metadata, 60)];
}

function formatPage(head: readonly string[], rows: readonly (readonly string[])[], next: string | undefined): string {
  const table = rows.length === 0 ? `no ${head[0]!.toLowerCase()}s` : formatTable(head, rows);
  return next === undefined ? table : `${table}\nmore: --after ${quoteArgument(next)}`;
}
