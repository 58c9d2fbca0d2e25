/** Describes a workflow's limits and keys. A line's documents do not name its workflow, so lines are found through its unfinished runs. */

import type { LineStats, RunStatsRequest } from "../../../../run/api/run-stats-api.ts";
import { zoneOf } from "../../../../run/ids.ts";
import { placesOf } from "../../../../run/run-places.ts";
import type { Place, RunRecord } from "../../../../run/run-record.ts";
import { storeOf } from "../../../../run/store/document-index.ts";
import { eachDocumentPage } from "../../../../run/store/document-scans-and-updates.ts";
import { maxDocumentsPerQuery } from "../../../../run/store/document-store-interface.ts";
import { searchIndexOf, storesOf } from "../../../../storage/search/execute-search.ts";
import { isInTenant, tenantScopes } from "../../../../storage/search/tenant-scopes.ts";
import {
  eachWaitingEntry,
  entriesOf,
  entryOf,
  type LineEntry,
  readHolders,
} from "../../../../storage/waits/lines/line-documents.ts";
import { kindOfLine, lineValueOf } from "../../operations/describe-line.ts";
import { mayReadRun, mayReadStore } from "../check-access.ts";
import type { DataOptions } from "../data-options.ts";
import { readIntactRun } from "../read-intact-run.ts";
import { inBatches, scanLimit } from "./run-counter.ts";

const maxLines = 50;
const maxHolders = 5;

/** Returns the statistics of the lines that the runs in `unfinishedIds` hold, wait in or have yet to enter. */
export async function readLineStats(
  options: DataOptions,
  request: RunStatsRequest,
  unfinishedIds: readonly string[],
): Promise<{ readonly lines: readonly LineStats[]; readonly isPartial: boolean }> {
  const reader = new LineReader(options, request);
  const found = new Map<string, readonly [Place, RunRecord]>();
  for (const record of await reader.readVisibleRuns([...new Set(unfinishedIds)]))
    for (const place of placesOf(record)) found.set(place.line, [place, record]);
  const described = await inBatches([...found.values()], ([place, record]) => reader.describe(place, record));
  const lines = described
    .filter(({ holding, waiting }) => holding + waiting > 0)
    .sort((a, b) => b.waiting - a.waiting || a.line.localeCompare(b.line));
  return { lines: lines.slice(0, maxLines), isPartial: reader.isPartial };
}

class LineReader {
  isPartial = false;
  readonly #options: DataOptions;
  readonly #request: RunStatsRequest;
  #countedEntries = 0;
  #tenantBacklog: Promise<Map<string, LineEntry[]>> | undefined;

  constructor(options: DataOptions, request: RunStatsRequest) {
    this.#options = options;
    this.#request = request;
  }

  async describe(place: Place, record: RunRecord): Promise<LineStats> {
    const { saver } = this.#options;
    const { line, name, limit, isKey } = place;
    // Tenants share a limit or throttle, but never a key.
    const isShared = !isKey && this.#request.tenant !== undefined;
    const mayReadAll = await mayReadStore(this.#options, this.#request, saver.zones?.get(zoneOf(line)) ?? saver);
    const keepVisible = async (ids: readonly string[]) =>
      mayReadAll && !isShared ? ids : (await this.readVisibleRuns(ids)).map(({ spec }) => spec.runId);
    const countWaiting = async () => {
      if (isShared) return await this.#countTenantEntries(line);
      // A key's entries have to be read, because a delayed run keeps its entry while it holds the key.
      if (isKey || !mayReadAll) return (await keepVisible(await this.#listWaiting(line))).length;
      return await this.#countEntries(line);
    };
    const holders = await keepVisible(await readHolders(saver, line));
    const value = lineValueOf(record, place);
    return {
      line,
      kind: kindOfLine(place),
      name,
      ...(value !== undefined && { value }),
      limit,
      holding: holders.length,
      holders: holders.slice(0, maxHolders),
      waiting: await countWaiting(),
    };
  }

  async readVisibleRuns(runIds: readonly string[]): Promise<RunRecord[]> {
    const [options, request] = [this.#options, this.#request];
    const records = await inBatches(runIds, async (runId) => {
      const record = await readIntactRun(options, runId, { omitInput: true });
      if (!record || !(await isInTenant(options.saver, record.spec, request.tenant))) return [];
      return (await mayReadRun(options, request, record)) ? [record] : [];
    });
    return records.flat();
  }

  async #countEntries(line: string): Promise<number> {
    const query = { limit: maxDocumentsPerQuery, omitValues: true };
    let count = 0;
    for await (const page of eachDocumentPage(storeOf(this.#options.saver, line), entriesOf(line), query)) {
      count += page.length;
      if (this.#exceedsScanLimit(page.length)) break;
    }
    return count;
  }

  async #listWaiting(line: string): Promise<string[]> {
    const runIds: string[] = [];
    for await (const { id } of eachWaitingEntry(this.#options.saver, line)) {
      runIds.push(id);
      if (this.#exceedsScanLimit(1)) break;
    }
    return runIds;
  }

  /** Starts from the tenant's own queued runs, so that the cost does not depend on the other tenants in the line. */
  async #countTenantEntries(line: string): Promise<number> {
    this.#tenantBacklog ??= this.#readTenantBacklog();
    // A run that waits for an earlier permit or its start time has not entered the line yet.
    const entries = (await this.#tenantBacklog).get(line) ?? [];
    return (await inBatches(entries, ({ key }) => this.#options.saver.getDocument(key))).filter(Boolean).length;
  }

  /** Returns the entries that the tenant's queued runs may have, by line. It covers all workflows, because they may share a limit. */
  async #readTenantBacklog(): Promise<Map<string, LineEntry[]>> {
    const runIds = new Set<string>();
    for (const [zone, store] of await storesOf(this.#options.saver)) {
      for (const scope of await tenantScopes(zone, store, this.#request)) {
        const hits = await searchIndexOf(store).runs({ ...scope, statuses: ["queued"], terms: [], limit: scanLimit });
        this.isPartial ||= hits.length === scanLimit;
        for (const { id } of hits) runIds.add(id);
      }
    }
    const entries = (await this.readVisibleRuns([...runIds])).flatMap((run) =>
      placesOf(run).map((place) => ({ ...entryOf(run.spec, place, run.state), line: place.line })),
    );
    return Map.groupBy(entries, ({ line }) => line);
  }

  #exceedsScanLimit(entries: number): boolean {
    this.#countedEntries += entries;
    this.isPartial ||= this.#countedEntries > scanLimit;
    return this.#countedEntries > scanLimit;
  }
}
