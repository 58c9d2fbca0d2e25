/** Composes the operations for threads, search, inspection and the long-term store. */

import type { DataApi } from "../../../run/api/thread-search-and-store-api.ts";
import { type LazyModule, lazyImport } from "../../../util/lazy-import.ts";
import type { DataOptions } from "./data-options.ts";
import { createItemsApi } from "./items-api.ts";

/** Loaded on first use, so that an edge worker that only executes runs starts without it. */
export const loadRecordsApi: LazyModule<typeof import("./records-api.ts")> = lazyImport(
  () => import("./records-api.ts"),
);

export function createDataApi(options: DataOptions): DataApi {
  const records = async () => (await loadRecordsApi()).createRecordsApi(options);
  return {
    searchRuns: async (request) => (await records()).searchRuns(request),
    getStats: async (request) => (await records()).getStats(request),
    searchThreads: async (request) => (await records()).searchThreads(request),
    createThread: async (request) => (await records()).createThread(request),
    getThread: async (request) => (await records()).getThread(request),
    patchThread: async (request) => (await records()).patchThread(request),
    deleteThread: async (request) => (await records()).deleteThread(request),
    getTimeline: async (request) => (await records()).getTimeline(request),
    getModelCall: async (request) => (await records()).getModelCall(request),
    listTasks: async (request) => (await records()).listTasks(request),
    getLog: async (request, signal) => (await records()).getLog(request, signal),
    listChildren: async (request) => (await records()).listChildren(request),
    listGraphs: async (request) => (await records()).listGraphs(request),
    getPermissions: async (request) => (await records()).getPermissions(request),
    signal: (request) => options.waits.signal(request, options.callerRule),
    ...createItemsApi(options),
  };
}
