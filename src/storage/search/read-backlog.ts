/** Counts each graph's queued runs with one call per store, however many there are. Most of them wait in lines, which no process tracks. */

import { queuedSinceMs, startMsOf } from "../../run/run-places.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { activeRun, maxRunsPerQuery } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../checkpoint/saver.ts";
import type { Backlog } from "../checkpoint/search-index-interface.ts";

/** The page is small on S3, because reading each record takes a request. */
const maxRunsOnS3 = 100;

/** A delayed run counts from its start time, and input behind a paused run not at all. A store without SQL counts only the first page of its queued runs. */
export async function readBacklog(saver: Saver, nowMs: number): Promise<Map<string, Backlog>> {
  const byGraph = new Map<string, Backlog>();
  for (const store of zoneStores(saver))
    for (const { graph, count, oldestMs } of await (store.searchIndex?.countQueued?.(nowMs) ?? scan(store, nowMs))) {
      const known = byGraph.get(graph) ?? { count: 0, oldestMs };
      byGraph.set(graph, { graph, count: known.count + count, oldestMs: Math.min(known.oldestMs, oldestMs) });
    }
  return byGraph;
}

async function scan(store: Saver, nowMs: number): Promise<Backlog[]> {
  const limit = store.kind === "s3" ? maxRunsOnS3 : maxRunsPerQuery;
  const runs = await store.listRuns({ statuses: ["queued"], limit, omitInput: true, strict: false });
  const pausedThreads = new Set<string>();
  for (const threadId of new Set(runs.filter(({ active }) => !active).map(({ spec }) => spec.threadId)))
    if ((await activeRun(store, threadId))?.state.pause) pausedThreads.add(threadId);
  return runs
    .filter((run) => startMsOf(run) <= nowMs && !pausedThreads.has(run.spec.threadId))
    .map((run) => ({ graph: run.spec.graph.name, count: 1, oldestMs: queuedSinceMs(run) }));
}
