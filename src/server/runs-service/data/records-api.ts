/** Composes the operations for thread records, search and inspection, none of which a run needs. */

import type { DataApi } from "../../../run/api/thread-search-and-store-api.ts";
import type { InspectionApi } from "../../../run/api/timeline-and-graph-api.ts";
import type { DataOptions } from "./data-options.ts";
import { createInspectionApi } from "./inspection-api.ts";
import { searchRuns } from "./search-runs.ts";
import { searchThreads } from "./search-threads.ts";
import { createThread, getThread, patchThread, removeThread } from "./thread-records.ts";

export { prepareFork } from "../operations/prepare-thread-fork.ts";
// No run needs these either, so they are loaded on first use with this module.
export { readThreadHistory, readThreadState, withRunIds } from "../operations/read-thread-state.ts";

type RecordsApi = Required<InspectionApi> &
  Pick<DataApi, "searchRuns" | "searchThreads" | "createThread" | "getThread" | "patchThread" | "deleteThread">;

export function createRecordsApi(options: DataOptions): RecordsApi {
  return {
    searchRuns: (request) => searchRuns(options, request),
    searchThreads: (request) => searchThreads(options, request),
    createThread: (request) => createThread(options, request),
    getThread: (request) => getThread(options, request),
    patchThread: (request) => patchThread(options, request),
    deleteThread: (request) => removeThread(options, request),
    ...createInspectionApi(options),
  };
}
