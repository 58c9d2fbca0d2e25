/** Searches and counts the threads that a user may see, by ID, status, metadata and state values. */

import type { ListedThread, ThreadOrder } from "../../../run/api/thread-listing.ts";
import { threadStatuses } from "../../../run/api/thread-search-and-store-api.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { pageResponse, readPage } from "../request/paging.ts";
import type { RequestFields } from "../request/request-fields.ts";
import { readExtractor } from "./extract-paths.ts";
import { newestFirst, ThreadQuery } from "./thread-query.ts";
import { toThreadSummary, toWireThread, withClientStatus, withDelayStatus } from "./thread-views.ts";

const sortKeys: ReadonlyMap<string, ThreadOrder["by"]> = new Map([
  ["created_at", "createdAt"],
  ["updated_at", "updatedAt"],
  ["state_updated_at", "updatedAt"],
  ["thread_id", "id"],
  ["status", "status"],
]);
/** Postgres combines concurrent reads into one statement. */
const stateReadConcurrency = 20;

export async function searchThreads(call: ApiCall, fields: RequestFields): Promise<Response> {
  const extract = readExtractor(fields);
  const { limit, offset } = readPage(fields);
  const query = await authorizeQuery(call, fields);
  // One extra thread shows whether another page follows.
  const found = await query.page({ order: readOrder(fields), offset, limit: limit + 1 });
  const needsState = fields.strings("select")?.some((name) => name === "values" || name === "interrupts") ?? true;
  const view = async (thread: ListedThread) => {
    const wire =
      (needsState || extract) && !thread.isEmpty
        ? await toWireThread(call, thread)
        : {
            ...toThreadSummary(call, await withClientStatus(call, await withDelayStatus(call, thread))),
            values: {},
            interrupts: {},
          };
    return { ...wire, extracted: extract?.(wire) };
  };
  const page: object[] = [];
  for (const left = found.slice(0, limit); left.length > 0; )
    page.push(...(await Promise.all(left.splice(0, stateReadConcurrency).map(view))));
  return pageResponse(page, offset + found.length, fields);
}

export async function countThreads(call: ApiCall, fields: RequestFields): Promise<number> {
  return await (await authorizeQuery(call, fields)).count();
}

function authorizeQuery(call: ApiCall, fields: RequestFields): Promise<ThreadQuery> {
  return ThreadQuery.authorize(call, {
    ids: fields.ids("ids"),
    status: fields.oneOf("status", threadStatuses),
    metadata: fields.object("metadata") ?? {},
    values: fields.object("values"),
    ...readPage(fields),
  });
}

function readOrder(fields: RequestFields): ThreadOrder {
  const by = sortKeys.get(fields.string("sort_by") ?? "created_at");
  const isAscending = fields.oneOf("sort_order", ["asc", "desc"]) === "asc";
  return by ? { by, isAscending } : newestFirst;
}
