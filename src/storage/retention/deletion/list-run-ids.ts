import type { RunRecord } from "../../../run/run-record.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import type { RunQuery, RunStore } from "../../../run/store/run-store-interface.ts";

const maxPageSize = 100;

/** Yields the IDs of a thread's runs, including those that the store cannot decrypt or decompress. `visit` gets the others. */
export async function* listRunIds(
  store: RunStore,
  threadId: string,
  visit?: (run: RunRecord) => void,
): AsyncGenerator<string, void> {
  for (let query: RunQuery = { threadId, limit: maxPageSize, strict: true }; ; ) {
    try {
      const runs = await store.listRuns({ ...query, omitInput: true });
      for (const run of runs) visit?.(run);
      const runIds = runs.map(({ spec }) => spec.runId);
      yield* runIds;
      if (runIds.length < query.limit) return;
      query = { ...query, after: runIds.at(-1)!, limit: Math.min(2 * query.limit, maxPageSize) };
    } catch (thrown) {
      if (!isUnreadable(thrown) || typeof thrown.details.run !== "string") throw thrown;
      if (query.limit > 1) {
        // The failed page may have had readable runs before the unreadable one.
        query = { ...query, limit: 1 };
        continue;
      }
      yield thrown.details.run;
      query = { ...query, after: thrown.details.run };
    }
  }
}
