/** The flags with which commands select runs and threads. */

import { type Command, Option } from "commander";
import { invalid } from "../../../src/errors.ts";
import type { RepairRequest } from "../../../src/run/api/repair/repair-runs.ts";
import { type WaitReason, waitReasons } from "../../../src/run/api/run-response-types.ts";
import type { SearchRequest, SearchRunsRequest } from "../../../src/run/api/thread-search-and-store-api.ts";
import type { RunStatus } from "../../../src/run/run-record.ts";
import { omitUndefined } from "../../../src/server/http/request-body.ts";
import { parseTimeOrAge } from "../../settings/parse-time.ts";
import { parseMetadata } from "./json-arguments.ts";

export interface FilterFlags<Status> {
  readonly status?: readonly Status[];
  readonly graph?: string;
  readonly tenant?: string;
  readonly metadata?: readonly string[];
  readonly since?: string;
  readonly until?: string;
}

export interface RunFilterFlags extends FilterFlags<RunStatus> {
  readonly thread?: string;
  readonly error?: string;
  readonly endedSince?: string;
  readonly endedUntil?: string;
  readonly waitingFor?: readonly WaitReason[];
  readonly holds?: string;
  readonly waitsIn?: string;
}

export function addFilters(command: Command, statuses: readonly string[]): Command {
  return command
    .addOption(new Option("--status <status...>", "filter by status").choices(statuses))
    .option("--graph <name>", "filter by workflow or graph")
    .option("--tenant <name>", "filter by tenant")
    .option(
      "--metadata <filter>",
      "filter by metadata: KEY=VALUE, or a JSON object of exact values; can be repeated",
      (text: string, earlier: readonly string[] = []) => [...earlier, text],
    )
    .option("--since <time>", "created at or after this ISO date, or this long ago, such as 2h")
    .option("--until <time>", "created before this ISO date, or this long ago");
}

export function addRunFilters(command: Command, statuses: readonly RunStatus[]): Command {
  addFilters(command, statuses)
    .option("--thread <id>", "filter by thread")
    .option("--error <group>", "filter by a failure group, as `runs stats --graph` prints it")
    .option("--ended-since <time>", "ended at or after this ISO date, or this long ago")
    .option("--ended-until <time>", "ended before this ISO date, or this long ago");
  if (!statuses.includes("queued")) return command;
  return command
    .addOption(new Option("--waiting-for <reason...>", "filter by what the runs wait for").choices(waitReasons))
    .option("--holds <line>", "filter by the key or limit that the runs hold, as `runs stats --graph` prints it")
    .option("--waits-in <line>", "filter by the key or limit that the runs wait for");
}

export function parseFilters<Status>(flags: FilterFlags<Status>): SearchRequest<Status> {
  const { status: statuses, graph, tenant, since, until } = flags;
  const times = { sinceMs: parseTimeOrAge("--since", since), untilMs: parseTimeOrAge("--until", until) };
  return { statuses, graph, tenant, ...times, ...parseMetadataFilters(flags.metadata ?? []) };
}

export function parseRunFilters(flags: RunFilterFlags): SearchRunsRequest {
  return {
    ...parseFilters(flags),
    threadId: flags.thread,
    errorGroup: flags.error,
    endedSinceMs: parseTimeOrAge("--ended-since", flags.endedSince),
    endedUntilMs: parseTimeOrAge("--ended-until", flags.endedUntil),
    waitingFor: flags.waitingFor,
    holdsLine: flags.holds,
    waitsInLine: flags.waitsIn,
  };
}

/** Returns the filters of a repair, which refuses one without a value. */
export function parseRepairFilters(flags: RunFilterFlags & { readonly children?: boolean }): RepairRequest["where"] {
  return { ...omitUndefined(parseRunFilters(flags)), excludeChildren: !flags.children };
}

export function hasRunFilter(flags: RunFilterFlags): boolean {
  return Object.values(parseRunFilters(flags)).some((value) => value !== undefined);
}

function parseMetadataFilters(texts: readonly string[]): Pick<SearchRequest<never>, "metadata" | "metadataText"> {
  const isJson = (text: string) => /^\s*[{@]/.test(text);
  const exact = texts.filter(isJson).flatMap((text) => {
    const entries = Object.entries(parseMetadata(text));
    if (entries.length === 0) throw invalid("--metadata", "is empty, so it would match everything", "empty-filter");
    return entries;
  });
  const pairs = texts
    .filter((text) => !isJson(text))
    .map((text) => {
      const [, key, value] = /^([^=]+)=(.*)$/s.exec(text) ?? [];
      if (key === undefined) throw invalid("--metadata", `"${text}" is neither KEY=VALUE nor a JSON object`);
      return [key, value!];
    });
  return {
    metadata: exact.length > 0 ? Object.fromEntries(exact) : undefined,
    metadataText: pairs.length > 0 ? Object.fromEntries(pairs) : undefined,
  };
}
