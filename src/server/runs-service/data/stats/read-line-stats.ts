/** Describes a workflow's limits and keys. A line's documents do not name its workflow, so lines are found through their runs. */

import type { LineStats, RunStatsRequest } from "../../../../run/api/run-stats-api.ts";
import { zoneOf } from "../../../../run/ids.ts";
import { placesOf } from "../../../../run/run-places.ts";
import type { Place, RunRecord } from "../../../../run/run-record.ts";
import { eachDocumentPage } from "../../../../run/store/document-scans-and-updates.ts";
import { maxDocumentsPerQuery } from "../../../../run/store/document-store-interface.ts";
import { storesOf } from "../../../../storage/search/execute-search.ts";
import { isInTenant } from "../../../../storage/search/tenant-scopes.ts";
import {
  decodeEntry,
  eachWaitingEntry,
  entryPrefix,
  readHolders,
} from "../../../../storage/waits/lines/line-documents.ts";
import { lineValueOf } from "../../operations/describe-line.ts";
import { mayReadRun, mayReadStore } from "../check-access.ts";
import type { DataOptions } from "../data-options.ts";
import { readIntactRun } from "../read-intact-run.ts";
import { inBatches, scanLimit } from "./run-counter.ts";

const maxLines = 50;
const maxHolders = 5;
/** How many of the store's longest lines are checked for runs of the workflow. */
const maxCheckedLines = 200;

interface LineLength {
  readonly firstKey: string;
  count: number;
}

/** Returns the statistics of a workflow's lines. Lines without waiting runs are found through the runs in `unfinishedIds`. */
export async function readLineStats(
  options: DataOptions,
  request: RunStatsRequest,
  unfinishedIds: readonly string[],
): Promise<{ readonly lines: readonly LineStats[]; readonly isPartial: boolean }> {
  const { lengths, isPartial } = await measureLines(options);
  const lengthOf = (line: string) => lengths.get(line)?.count ?? 0;
  const runIds = [...unfinishedIds];
  const longest = [...lengths.values()].sort((a, b) => b.count - a.count).slice(0, maxCheckedLines);
  await inBatches(longest, async ({ firstKey }) => {
    const entry = await options.saver.getDocument(firstKey);
    if (entry) runIds.push(decodeEntry(entry).id);
  });
  const found = new Map<string, { place: Place; record: RunRecord }>();
  await inBatches(runIds, async (runId) => {
    const record = await readVisibleRun(options, request, runId);
    if (!record || record.spec.graph.name !== request.graph) return;
    for (const place of placesOf(record)) found.set(place.line, { place, record });
  });
  const chosen = [...found.values()].sort((a, b) => lengthOf(b.place.line) - lengthOf(a.place.line)).slice(0, maxLines);
  const described = await Promise.all(
    chosen.map(({ place, record }) => describe(options, request, place, record, lengthOf(place.line))),
  );
  const lines = described.filter(({ holding, waiting }) => holding + waiting > 0);
  return { lines: lines.sort((a, b) => b.waiting - a.waiting || a.line.localeCompare(b.line)), isPartial };
}

/** Counts the entries of every line by their keys. */
async function measureLines({ saver }: DataOptions): Promise<{ lengths: Map<string, LineLength>; isPartial: boolean }> {
  const lengths = new Map<string, LineLength>();
  let scanned = 0;
  for (const [, store] of await storesOf(saver)) {
    for await (const page of eachDocumentPage(store, entryPrefix, { limit: maxDocumentsPerQuery, omitValues: true })) {
      for (const { key } of page) {
        const line = key.split("/")[1]!;
        lengths.set(line, lengths.get(line) ?? { firstKey: key, count: 0 }).get(line)!.count++;
      }
      scanned += page.length;
      if (scanned > scanLimit) return { lengths, isPartial: true };
    }
  }
  return { lengths, isPartial: false };
}

async function describe(
  options: DataOptions,
  request: RunStatsRequest,
  place: Place,
  record: RunRecord,
  length: number,
): Promise<LineStats> {
  const { saver } = options;
  const { line, name, limit, isKey } = place;
  const { tenant } = request;
  const mayReadAll = await mayReadStore(options, request, saver.zones?.get(zoneOf(line)) ?? saver);
  const isVisible = async (runId: string) =>
    (mayReadAll && tenant === undefined) || (await readVisibleRun(options, request, runId)) !== undefined;
  const holders: string[] = [];
  for (const runId of await readHolders(saver, line)) if (await isVisible(runId)) holders.push(runId);
  // A key's entries have to be read, because a delayed run keeps its entry while it holds the key.
  const countsAll = !isKey && mayReadAll && tenant === undefined;
  let waiting = countsAll ? length : 0;
  if (!countsAll) for await (const { id } of eachWaitingEntry(saver, line)) if (await isVisible(id)) waiting++;
  const value = lineValueOf(record, place);
  return {
    line,
    kind: isKey ? "key" : "limit",
    name,
    ...(value !== undefined && { value }),
    limit,
    holding: holders.length,
    holders: holders.slice(0, maxHolders),
    waiting,
  };
}

async function readVisibleRun(
  options: DataOptions,
  request: RunStatsRequest,
  runId: string,
): Promise<RunRecord | undefined> {
  const record = await readIntactRun(options, runId, { omitInput: true });
  if (!record || !(await isInTenant(options.saver, record.spec, request.tenant))) return undefined;
  return (await mayReadRun(options, request, record)) ? record : undefined;
}
