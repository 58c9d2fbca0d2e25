/** Composes the operations for threads, search, inspection and the long-term store. */

import type { DataApi } from "../../../run/api/thread-search-and-store-api.ts";
import type { DataOptions } from "./data-options.ts";
import { createInspectionApi } from "./inspection-api.ts";
import { createItemsApi } from "./items-api.ts";
import { searchRuns } from "./search-runs.ts";
import { searchThreads } from "./search-threads.ts";
import { createThread, getThread, patchThread, removeThread } from "./thread-records.ts";

export function createDataApi(options: DataOptions): DataApi {
  return {
    searchRuns: (request) => searchRuns(options, request),
    searchThreads: (request) => searchThreads(options, request),
    createThread: (request) => createThread(options, request),
    getThread: (request) => getThread(options, request),
    patchThread: (request) => patchThread(options, request),
    deleteThread: (request) => removeThread(options, request),
    signal: (request) => options.waits.signal(request, options.callerRule),
    ...createInspectionApi(options),
    ...createItemsApi(options),
  };
}
