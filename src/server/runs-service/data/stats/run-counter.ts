/**
 * Counts runs for one request. A store's index counts the records that are certain to be the latest of their runs. The other records are
 * read one by one, and get their status from `readRunStanding`, as in run lists.
 */

import type { RunStatsRequest } from "../../../../run/api/run-stats-api.ts";
import { isPlaceholderRun } from "../../../../run/lifecycle/claim-only-runs.ts";
import { isEnding, type RunRecord, type RunStatus, runStatuses } from "../../../../run/run-record.ts";
import { isInLine } from "../../../../run/store/in-line.ts";
import { eachRun, maxRunsPerQuery } from "../../../../run/store/run-store-interface.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";
import type { CountPeriod, RunCounts } from "../../../../storage/checkpoint/search-index-interface.ts";
import { isInTenant, tenantScopes } from "../../../../storage/search/tenant-scopes.ts";
import {
  type RunStanding,
  readFirstRecord,
  readRunStanding,
  standingReader,
  startsRun,
} from "../../../../storage/waits/chain/run-standing.ts";
import { hasClaimedThreads } from "../../../../storage/waits/thread-tenant.ts";
import { mayReadRun, mayReadStore } from "../check-access.ts";
import type { DataOptions } from "../data-options.ts";
import { readIntactRun } from "../read-intact-run.ts";
import { RunTally } from "./run-tally.ts";

/** The most records that a request reads one by one from a store. */
export const scanLimit = 100_000;
const concurrentReads = 64;
const maxSamples = 100;

export class RunCounter {
  readonly tally: RunTally;
  /** The IDs of some unfinished records of the requested graph, through which `readLineStats` finds its lines. */
  readonly unfinishedIds: string[] = [];
  isPartial = false;
  readonly #options: DataOptions;
  readonly #request: RunStatsRequest;
  readonly #period: CountPeriod;
  /** Caches each run's standing by run ID, because a run that loops has thousands of records. */
  readonly #standings: Map<string, Promise<RunStanding>> = new Map();

  constructor(options: DataOptions, request: RunStatsRequest, period: CountPeriod) {
    this.#options = options;
    this.#request = request;
    this.#period = period;
    this.tally = new RunTally(period);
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
    this.unfinishedIds.push(...unfinishedIds);
    for (const group of groups) {
      const oldest = group.oldest && (await read(group.oldest.id));
      this.tally.addGroup(oldest ? { ...group, oldest: { ...group.oldest, id: oldest.spec.runId } } : group);
    }
    const reader = standingReader(this.#options.saver);
    await withRecords(failedIds, (record) => this.tally.addFailure(record));
    await withRecords(unsettledIds, (record) => this.#addRecord(record, reader));
  }

  /** Reads the successes last, so that a scan that stops at its limit has the failures and the backlog. */
  async #scan(store: Saver, threadPrefix: string | undefined): Promise<void> {
    const query = { ...(threadPrefix && { threadPrefix }), limit: maxRunsPerQuery, omitInput: true };
    const records = new Map<string, RunRecord>();
    let scanned = 0;
    for (const statuses of [runStatuses.filter((status) => status !== "succeeded"), ["succeeded"] as const]) {
      for await (const record of eachRun(store, { ...query, statuses })) {
        if (++scanned > scanLimit) break;
        const { spec, state, ticket } = record;
        records.delete(spec.runId);
        // A thread's first success needs no other record and affects none, so it need not stay in memory.
        if (ticket > 1 || state.status !== "succeeded") records.set(spec.runId, record);
        else await this.#addRecord(record, store);
      }
    }
    this.isPartial ||= scanned > scanLimit;
    const reader = scanned > scanLimit ? standingReader(store) : scannedReader(records);
    await inBatches([...records.values()], (record) => this.#addRecord(record, reader));
  }

  async #addRecord(record: RunRecord, reader: Saver): Promise<void> {
    const { spec, state } = record;
    const { graph } = this.#request;
    if (isPlaceholderRun(spec) || (graph !== undefined && spec.graph.name !== graph)) return;
    if (isEnding(state.status) && !this.tally.isInPeriod(record)) return;
    if (!(await isInTenant(this.#options.saver, spec, this.#request.tenant))) return;
    const status = await this.#readStatusIfLatest(reader, record);
    if (!status || !(await mayReadRun(this.#options, this.#request, record))) return;
    this.tally.addRun(record, status);
    if (graph === undefined) return;
    if (status === "failed" || status === "dead") this.tally.addFailure(record);
    if (!isEnding(status) && !isInLine(state) && this.unfinishedIds.length < maxSamples)
      this.unfinishedIds.push(spec.runId);
  }

  /** Returns the status of the record's run, or undefined if the run has a later record. */
  async #readStatusIfLatest(reader: Saver, record: RunRecord): Promise<RunStatus | undefined> {
    if (record.state.status === "succeeded") return "succeeded";
    const first = await readFirstRecord(reader, record);
    if (!(await startsRun(reader, first))) return undefined;
    const reading = this.#standings.get(first.spec.runId) ?? readRunStanding(reader, first);
    this.#standings.set(first.spec.runId, reading);
    const { latest, status } = await reading;
    return latest.ticket === record.ticket ? status : undefined;
  }
}

/** Answers the reads of `readRunStanding` from the records of a scan. */
function scannedReader(records: ReadonlyMap<string, RunRecord>): Saver {
  const byThread = new Map<string | undefined, RunRecord[]>();
  for (const record of records.values()) {
    const { threadId } = record.spec;
    byThread
      .set(threadId, byThread.get(threadId) ?? [])
      .get(threadId)!
      .push(record);
  }
  const reader: Pick<Saver, "getRun" | "listRuns"> = {
    getRun: (runId) => Promise.resolve(records.get(runId)),
    // The first page has all of the thread's records.
    listRuns: ({ threadId, after }) => Promise.resolve((after === undefined && byThread.get(threadId)) || []),
  };
  return reader as Saver;
}

export async function inBatches<T>(items: readonly T[], work: (item: T) => Promise<unknown>): Promise<void> {
  for (let start = 0; start < items.length; start += concurrentReads)
    await Promise.all(items.slice(start, start + concurrentReads).map(work));
}
