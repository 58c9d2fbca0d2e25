/** Finds, creates and deletes threads on behalf of a user. A thread's metadata decides who may use it and its runs. */

import { AgentmaticError, invalid } from "../../../errors.ts";
import type { ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import type { ServedGraph } from "../graphs/served-graph-inspector.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound, notFound } from "../request/api-errors.ts";
import { type AuthFilter, matchesFilter } from "../request/metadata-filters.ts";
import { toStoredId } from "../request/zone-prefixed-ids.ts";
import { restartTtl } from "./thread-ttl.ts";

/** Matches the predictable IDs of cron threads. They are reserved, so that no other user can create such a thread first. */
const scheduledThreadId = /@[\d-]{10}T[\d:.]{12}Z$/;
const maxDeleteAttempts = 5;

/** Throws `NotFound` if the thread does not exist or the user's filter excludes it. */
export async function authorizeThread(
  call: ApiCall,
  id: string,
  action = "read",
  value: object = {},
): Promise<ThreadView> {
  const filter = await call.auth.authorize(`threads:${action}`, Object.assign(value, { thread_id: id }));
  const thread = await findThread(call, id, filter);
  if (!thread) throw notFound("Thread", id);
  return thread;
}

/** Resolves with undefined if the thread does not exist. Throws `NotFound` if the filter excludes it. */
export async function findThread(call: ApiCall, id: string, filter: AuthFilter): Promise<ThreadView | undefined> {
  const thread = await call.data.getThread({ threadId: toStoredId(call, id) }).catch(ignoreNotFound);
  if (thread && !matchesFilter(thread.metadata, filter)) throw notFound("Thread", id);
  return thread;
}

/** Resolves with undefined if the ID is taken. */
export async function tryCreateThread(
  call: ApiCall,
  id: string,
  metadata: JsonObject,
): Promise<ThreadView | undefined> {
  if (scheduledThreadId.test(id))
    throw invalid("thread_id", "must not end in @ and a timestamp, which is reserved for crons");
  try {
    return await call.data.createThread({
      threadId: toStoredId(call, id),
      metadata: { ...metadata, ...restartTtl(call, metadata) },
      context: call.context,
    });
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "AlreadyExists")) return undefined;
    throw thrown;
  }
}

/** Unlike the native API, this cancels the thread's unfinished runs. */
export async function deleteThread({ runs, data }: ApiCall, { threadId }: ThreadView): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    const unfinished = await data.searchRuns({ threadId, statuses: ["queued", "running"], limit: 1_000 });
    for (const { runId } of unfinished.runs) await runs.cancel(runId);
    for (const { runId } of unfinished.runs) await runs.wait(runId, { output: false, until: "pause" });
    try {
      return await data.deleteThread({ threadId });
    } catch (thrown) {
      // A cron may have started another run meanwhile.
      if (!AgentmaticError.is(thrown, "ThreadBusy") || attempt === maxDeleteAttempts) throw thrown;
    }
  }
}

export function graphOfThread({ graphs }: ApiCall, { graph, metadata }: ThreadView): ServedGraph | undefined {
  return graphs.get(graph ?? String(metadata.graph_id));
}
