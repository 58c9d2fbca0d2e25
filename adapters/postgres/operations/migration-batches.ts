/**
 * The migration reads and changes the records of most threads, so during it those calls share statements. They lock no head, because no
 * other process uses the store.
 */

import { isEnding, type RunRecord } from "../../../src/run/run-record.ts";
import { maxRunsPerQuery, type RunQuery } from "../../../src/run/store/run-store-interface.ts";
import type { RunChange, RunRevision } from "../../../src/run/store/wait-store-interface.ts";
import { compareCodePoints } from "../../../src/storage/checkpoint/code-point-order.ts";
import { runSpecToJson } from "../../../src/storage/checkpoint/codec/run-spec-json.ts";
import { Batcher } from "../batching/batcher.ts";
import { ReadBatcher } from "../batching/read-batcher.ts";
import { byteLiteral, textArray } from "../sql/array-literals.ts";
import { encodeJson } from "../sql/rows.ts";
import { nameRecordRow, toRecord } from "../sql/run-record-columns.ts";
import type { StoreContext } from "../store-context.ts";
import { listRuns, replaceRun, stateParameters, toWholeRecord, waitParameters } from "./runs.ts";

/** A row of a statement's parameters, whose first two are the thread's ID, and a run's ID or a message's key. */
type Entry = readonly [threadId: string, id: string, ...(string | null)[]];

export class MigrationBatches {
  readonly #store: StoreContext;
  readonly #threadRuns: ReadBatcher;
  readonly #replacements: Batcher<Entry, RunRecord | undefined>;
  readonly #deletions: Batcher<Entry, undefined>;
  readonly #erasures: Batcher<Entry, undefined>;

  constructor(store: StoreContext) {
    const { client, statements } = store;
    this.#store = store;
    this.#threadRuns = new ReadBatcher(
      client.run,
      statements.firstThreadRuns,
      "length(spec) + coalesce(length(input), 0)",
    );
    this.#replacements = createBatcher(async (entries) => {
      const rows = await client.run(statements.replaceEndedRuns, toColumns(entries));
      const records = new Map(rows.map((row) => toRecord(nameRecordRow(row))).map((each) => [each.spec.runId, each]));
      return entries.map(([, runId]) => records.get(runId));
    });
    const withoutResult = (statement: string) =>
      createBatcher(async (entries) => {
        await client.run(statement, toColumns(entries));
        return entries.map(() => undefined);
      });
    this.#deletions = withoutResult(statements.deleteRecords);
    this.#erasures = withoutResult(statements.eraseMessages);
  }

  async listRuns(query: RunQuery): Promise<readonly RunRecord[]> {
    const { threadId, limit, strict: _strict, ...filters } = query;
    const isWholeThread = limit === maxRunsPerQuery && Object.values(filters).every((filter) => filter === undefined);
    if (threadId === undefined || !isWholeThread) return await listRuns(this.#store, query);
    const rows = await this.#threadRuns.read(threadId);
    const records = await Promise.all(rows.map((row) => toWholeRecord(this.#store, row)));
    return records
      .filter((record) => record !== undefined)
      .sort((a, b) => compareCodePoints(a.spec.runId, b.spec.runId));
  }

  async replaceRun(run: RunRevision, change: RunChange): Promise<RunRecord | undefined> {
    const { spec, state } = change;
    if (!isEnding(state.status)) return await replaceRun(this.#store, run, change);
    const values = [run.state.revision, ...stateParameters(state), ...waitParameters(state)];
    const stored = await this.#replacements.add([
      run.spec.threadId,
      run.spec.runId,
      spec ? byteLiteral(encodeJson(runSpecToJson(spec))) : null,
      spec ? byteLiteral(spec.input) : null,
      ...values.map((value) => (value === null ? null : String(value))),
    ]);
    return stored ?? (await replaceRun(this.#store, run, change));
  }

  eraseMessage(threadId: string, key: string): Promise<void> {
    return this.#erasures.add([threadId, key]);
  }

  async deleteRecords(threadId: string, runIds: readonly string[]): Promise<void> {
    await this.#store.checkIds({ threadId });
    for (let start = 0; start < runIds.length; start += maxEntries)
      await Promise.all(runIds.slice(start, start + maxEntries).map((runId) => this.#deletions.add([threadId, runId])));
  }
}

const maxEntries = 250;

function createBatcher<Result>(
  send: (entries: readonly Entry[]) => Promise<readonly Result[]>,
): Batcher<Entry, Result> {
  return new Batcher<Entry, Result>({
    concurrency: () => 2,
    maxEntries,
    maxBytes: 4 * 1024 * 1024,
    maxQueued: Number.POSITIVE_INFINITY,
    threadId: ([threadId]) => threadId,
    bytes: (entry) => entry.reduce((sum: number, value) => sum + (value?.length ?? 0), 0),
    canCombine: () => true,
    shouldSplit: () => false,
    send,
  });
}

function toColumns(entries: readonly Entry[]): string[] {
  return entries[0]!.map((_, column) => textArray(entries.map((entry) => entry[column] ?? null)));
}
