/** `agentmatic runs search` and `agentmatic threads search`. */

import { type Command, Option } from "commander";
import { invalid } from "../../../src/errors.ts";
import { dataApiOf } from "../../../src/run/api/data-api-of.ts";
import { waitReasons } from "../../../src/run/api/run-response-types.ts";
import type { RunView } from "../../../src/run/api/runs-api.ts";
import {
  type SearchRequest,
  type ThreadStatus,
  type ThreadView,
  threadStatuses,
} from "../../../src/run/api/thread-search-and-store-api.ts";
import { type RunStatus, runStatuses } from "../../../src/run/run-record.ts";
import { integerOption } from "../../settings/option-parsers.ts";
import { parseTime as parseIsoTime } from "../../settings/parse-time.ts";
import { formatAge, formatTable, previewJson } from "../output.ts";
import { formatStatus } from "./format-run.ts";
import { parseMetadata } from "./json-arguments.ts";
import { maxPageSize, withRunsClient } from "./server-connection.ts";
import { addStoreFlags, type StoreFlags } from "./store-connection.ts";

interface SearchFlags<Status> extends Pick<SearchRequest<Status>, "graph" | "tenant" | "after" | "limit"> {
  readonly status?: readonly Status[];
  readonly thread?: string;
  readonly metadata?: string;
  readonly since?: string;
  readonly until?: string;
}

const unitMs: Readonly<Record<string, number>> = { s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

export function addRunSearch(runs: Command): void {
  addStoreFlags(searchCommand(runs, runStatuses))
    .option("--thread <id>", "filter by thread")
    .addOption(new Option("--waiting-for <reason...>", "filter by what the runs wait for").choices(waitReasons))
    .action(async (flags: SearchFlags<RunStatus>, command: Command) => {
      await withRunsClient(command, async (client, output) => {
        const page = await dataApiOf(client).searchRuns(toRequest(flags));
        output.print(page, () => formatPage("run", page.runs.map(runRow), page.next));
      });
    });
}

export function addThreadSearch(threads: Command): void {
  searchCommand(threads, threadStatuses).action(async (flags: SearchFlags<ThreadStatus>, command: Command) => {
    await withRunsClient(command, async (client, output) => {
      const page = await dataApiOf(client).searchThreads(toRequest(flags));
      output.print(page, () => formatPage("thread", page.threads.map(threadRow), page.next));
    });
  });
}

function searchCommand(parent: Command, statuses: readonly string[]): Command {
  return parent
    .command("search")
    .description(`find ${parent.name()}, newest first`)
    .addOption(new Option("--status <status...>", "filter by status").choices(statuses))
    .option("--graph <name>", "filter by graph")
    .option("--tenant <name>", "filter by tenant")
    .option("--metadata <json>", "filter by these metadata values")
    .option("--since <time>", "created at or after this ISO date, or this long ago, such as 2h")
    .option("--until <time>", "created before this ISO date, or this long ago")
    .option("--after <cursor>", "continue an earlier search")
    .addOption(integerOption("--limit <n>", `maximum number of ${parent.name()}`, maxPageSize).default(50));
}

function toRequest<Status>({
  status,
  thread,
  metadata = "{}",
  since,
  until,
  store: _store,
  app: _app,
  ...others
}: SearchFlags<Status> & StoreFlags): SearchRequest<Status> {
  const times = { sinceMs: parseTime("--since", since), untilMs: parseTime("--until", until) };
  return { ...others, ...times, statuses: status, threadId: thread, metadata: parseMetadata(metadata) };
}

export function parseTime(flag: string, text: string | undefined): number | undefined {
  if (text === undefined) return undefined;
  const [, count, unit] = /^(\d+)([smhd])$/.exec(text) ?? [];
  if (unit) return Math.max(0, Date.now() - Number(count) * unitMs[unit]!);
  const atMs = parseIsoTime(text);
  if (atMs !== undefined && atMs >= 0) return atMs;
  throw invalid(flag, `"${text}" is neither an ISO date such as 2027-01-31 nor an age such as 30m, 2h or 7d`);
}

function runRow(run: RunView): string[] {
  const { runId, graph, createdAtMs, metadata = {}, waiting } = run;
  const status = run.status === "queued" && waiting ? `queued (${waiting.reason})` : formatStatus(run);
  return [runId, status, graph.name, formatAge(createdAtMs, Date.now()), previewJson(metadata, 60)];
}

function threadRow({ threadId, status, graph = "-", createdAtMs, metadata }: ThreadView): string[] {
  return [threadId, status, graph, formatAge(createdAtMs, Date.now()), previewJson(metadata, 60)];
}

function formatPage(subject: string, rows: readonly string[][], next: string | undefined): string {
  const table =
    rows.length === 0
      ? `no ${subject}s`
      : formatTable([subject.toUpperCase(), "STATUS", "GRAPH", "AGE", "METADATA"], rows);
  return next === undefined ? table : `${table}\nmore: --after ${next}`;
}
