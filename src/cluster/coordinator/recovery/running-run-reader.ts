/**
 * Finds running runs in a store that would have to read its whole backlog to filter by status. A run that was found
 * queued is not read again here. Its start is noticed by the next full scan, which its coordinator's death brings forward.
 */
import type { RunRecord } from "../../../run/run-record.ts";
import { payloadBytesOf } from "../../../run/run-summary.ts";
import type { LiveRunsQuery, RunStore } from "../../../run/store/run-store-interface.ts";

export interface RunPage {
  readonly runIds: readonly string[];
  /** May leave out the records that the scan has no use for. */
  readonly records: readonly RunRecord[];
  /** The size of the inputs and settings that were loaded, including those of records that were left out. */
  readonly loadedBytes: number;
}

export function totalPayloadBytes(records: readonly RunRecord[]): number {
  return records.reduce((bytes, { spec }) => bytes + payloadBytesOf(spec), 0);
}

export class RunningRunReader {
  readonly #store: Pick<RunStore, "listLiveRunIds">;
  readonly #load: (runId: string) => Promise<RunRecord | undefined>;
  readonly #queuedIds: Set<string> = new Set();
  /** What the current pass has listed, so that ended runs can be forgotten. */
  readonly #listedIds: Set<string> = new Set();

  constructor(store: Pick<RunStore, "listLiveRunIds">, load: (runId: string) => Promise<RunRecord | undefined>) {
    this.#store = store;
    this.#load = load;
  }

  /** Returns undefined if the store cannot list IDs. The page leaves out the records of `coordinatorId`. */
  async readPage(query: LiveRunsQuery, coordinatorId: string): Promise<RunPage | undefined> {
    const runIds = (await this.#store.listLiveRunIds?.(query))?.map(({ runId }) => runId);
    if (!runIds) return undefined;
    const loaded = await Promise.all(runIds.filter((runId) => !this.#queuedIds.has(runId)).map(this.#load));
    const records = loaded.filter((record) => record !== undefined);
    for (const { spec, state } of records) if (state.status === "queued") this.#queuedIds.add(spec.runId);
    for (const runId of runIds) this.#listedIds.add(runId);
    if (runIds.length < query.limit) this.#finishPass();
    const running = records.filter(({ state }) => state.status === "running" && state.coordinator !== coordinatorId);
    return { runIds, records: running, loadedBytes: totalPayloadBytes(records) };
  }

  /** Takes a record that a full scan has read. */
  observe({ spec, state }: RunRecord): void {
    if (state.status !== "queued") this.#queuedIds.delete(spec.runId);
  }

  #finishPass(): void {
    for (const runId of this.#queuedIds) if (!this.#listedIds.has(runId)) this.#queuedIds.delete(runId);
    this.#listedIds.clear();
  }
}
