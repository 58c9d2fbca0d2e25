/** Counts runs for one request. A store's index counts them, unless each must be checked or the store has no index. */

import type { RunStatsRequest } from "../../../../run/api/run-stats-api.ts";
import { isPlaceholderRun } from "../../../../run/lifecycle/claim-only-runs.ts";
import { isRejectedResume } from "../../../../run/lifecycle/is-rejected-resume.ts";
import { placesOf } from "../../../../run/run-places.ts";
import { isEnding, type RunRecord, runStatuses } from "../../../../run/run-record.ts";
import { eachRun, maxRunsPerQuery } from "../../../../run/store/run-store-interface.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";
import {
  type CountPeriod,
  maxSampledLines,
  type RunCounts,
} from "../../../../storage/checkpoint/search-index-interface.ts";
import { isInTenant, tenantScopes } from "../../../../storage/search/tenant-scopes.ts";
import { hasClaimedThreads } from "../../../../storage/waits/thread-tenant.ts";
import { mayReadRun, mayReadStore } from "../check-access.ts";
import type { DataOptions } from "../data-options.ts";
import { readIntactRun } from "../read-intact-run.ts";
import { RunTally } from "./run-tally.ts";

/** The most records that a request reads one by one from a store. */
export const scanLimit = 100_000;
const concurrentReads = 64;

/** A line of the requested graph, with the number of its unfinished runs and the ID of one. */
interface LineSample {
  readonly runId: string;
  readonly isKey: boolean;
  count: number;
}

export class RunCounter {
  readonly tally: RunTally;
  isPartial = false;
  readonly #options: DataOptions;
  readonly #request: RunStatsRequest;
  readonly #period: CountPeriod;
  readonly #idsFromIndex: string[] = [];
  readonly #lines: Map<string, LineSample> = new Map();

  constructor(options: DataOptions, request: RunStatsRequest, period: CountPeriod) {
    this.#options = options;
    this.#request = request;
    this.#period = period;
    this.tally = new RunTally(period);
  }

  /** One unfinished run of the requested graph for each of its busiest keys and limits. */
  get unfinishedIds(): string[] {
    const lines = [...this.#lines.values()].sort((a, b) => b.count - a.count);
    const busiest = [true, false].flatMap((isKey) =>
      lines.filter((line) => line.isKey === isKey).slice(0, maxSampledLines),
    );
    return [...this.#idsFromIndex, ...busiest.map(({ runId }) => runId)];
  }

  async countStore(zone: string, store: Saver): Promise<void> {
    const countRuns = store.searchIndex?.countRuns?.bind(store.searchIndex);
    const scopes = await tenantScopes(zone, store, this.#request);
    if (!countRuns) return await this.#scan(store, scopes.at(-1)!.tenantPrefix);
    // If a residency rule could hide some runs from the reader, each record must be checked, so the index only lists them.
    const mayWithhold = !(await mayReadStore(this.#options, this.#request, store));
    const query = { ...this.#period, graph: this.#request.graph, limit: scanLimit };
    for (const scope of scopes) {
      // So must the records under a prefix that another tenant has used for a thread.
      const isShared = scope.tenantPrefix !== undefined && (await hasClaimedThreads(store, scope.tenantPrefix));
      await this.#add(await countRuns({ ...query, ...scope, settlesNothing: mayWithhold || isShared }));
    }
  }

  async #add({ groups, unsettledIds, failedIds, unfinishedIds, isPartial }: RunCounts): Promise<void> {
    const read = (id: string) => readIntactRun(this.#options, id, { omitInput: true });
    const withRecords = (ids: readonly string[], use: (record: RunRecord) => Promise<void> | void) =>
      inBatches(ids, (id) => read(id).then((record) => record && use(record)));
    this.isPartial ||= isPartial;
    this.#idsFromIndex.push(...unfinishedIds);
    for (const group of groups) {
      const oldest = group.oldest && (await read(group.oldest.id));
      this.tally.addGroup(oldest ? { ...group, oldest: { ...group.oldest, id: oldest.spec.runId } } : group);
    }
    await withRecords(failedIds, (record) => this.tally.addFailure(record));
    await withRecords(unsettledIds, (record) => this.#addRecord(record));
  }

  /** Reads the successes last, so that a scan that stops at its limit has the failures and the backlog. */
  async #scan(store: Saver, threadPrefix: string | undefined): Promise<void> {
    const query = { ...(threadPrefix && { threadPrefix }), limit: maxRunsPerQuery, omitInput: true };
    // A run that succeeds during the scan is read twice.
    const counted = new Set<string>();
    let scanned = 0;
    for (const statuses of [runStatuses.filter((status) => status !== "succeeded"), ["succeeded"] as const]) {
      for await (const record of eachRun(store, { ...query, statuses })) {
        if (++scanned > scanLimit) break;
        if (!counted.has(record.spec.runId)) await this.#addRecord(record);
        if (record.state.status !== "succeeded") counted.add(record.spec.runId);
      }
    }
    this.isPartial ||= scanned > scanLimit;
  }

  async #addRecord(record: RunRecord): Promise<void> {
    const { spec, state } = record;
    const { status } = state;
    const { graph } = this.#request;
    if (isPlaceholderRun(spec) || (graph !== undefined && spec.graph.name !== graph)) return;
    if (isRejectedResume(record)) return;
    if (isEnding(status) && !this.tally.isInPeriod(record)) return;
    if (!(await isInTenant(this.#options.saver, spec, this.#request.tenant))) return;
    if (!(await mayReadRun(this.#options, this.#request, record))) return;
    this.tally.addRun(record);
    if (graph === undefined) return;
    if (status === "failed" || status === "dead") this.tally.addFailure(record);
    if (isEnding(status)) return;
    for (const { line, isKey = false } of placesOf(record)) {
      const sample = this.#lines.get(line) ?? { runId: spec.runId, isKey, count: 0 };
      sample.count++;
      this.#lines.set(line, sample);
    }
  }
}

export async function inBatches<T, Result>(items: readonly T[], work: (item: T) => Promise<Result>): Promise<Result[]> {
  const results: Result[] = [];
  for (let start = 0; start < items.length; start += concurrentReads)
    results.push(...(await Promise.all(items.slice(start, start + concurrentReads).map(work))));
  return results;
}
