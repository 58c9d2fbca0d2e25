/** Searches the threads that a user may see, by ID, status, metadata and state values. */

import { type ThreadView, threadStatuses } from "../../run/api/thread-search-and-store-api.ts";
import { temporaryKey } from "../../run/store/thread-record.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { equalityConditions, hasEntries, matchesFilter } from "../request/metadata-filters.ts";
import { pageResponse, readPage, scanPages, sortAndSlice, take } from "../request/paging.ts";
import type { RequestFields } from "../request/request-fields.ts";
import { mayAddress, toPublicId } from "../request/zone-prefixed-ids.ts";
import { readExtractor } from "./extract-paths.ts";
import { readWireState } from "./state-views.ts";
import { findThread } from "./thread-access.ts";
import { toThreadSummary, toWireThread, withClientStatus } from "./thread-views.ts";

export async function searchThreads(call: ApiCall, fields: RequestFields): Promise<Response> {
  const extract = readExtractor(fields);
  const { limit, offset } = readPage(fields);
  const isIndexOrder =
    (fields.string("sort_by") ?? "created_at") === "created_at" &&
    fields.string("sort_order") !== "asc" &&
    !fields.value("ids");
  const found = await take(matchingThreads(call, fields), isIndexOrder ? offset + limit + 1 : undefined);
  const needsState = fields.strings("select")?.some((name) => name === "values" || name === "interrupts") ?? true;
  const sortable = found.map((thread) => ({ ...toThreadSummary(call, thread), thread }));
  const page: object[] = [];
  for (const { thread, ...summary } of sortAndSlice(sortable, fields)) {
    const wire = needsState || extract ? await toWireThread(call, thread) : summary;
    page.push({ ...wire, extracted: extract?.(wire) });
  }
  return pageResponse(page, found.length, fields);
}

export async function* matchingThreads(call: ApiCall, fields: RequestFields): AsyncGenerator<ThreadView, void> {
  const query = {
    ids: fields.ids("ids"),
    status: fields.oneOf("status", threadStatuses),
    metadata: fields.object("metadata") ?? {},
    values: fields.object("values"),
    ...readPage(fields),
  };
  const filter = await call.auth.authorize("threads:search", query);
  const { ids, status, metadata, values } = query;
  const statuses = status === "busy" ? ([status, "interrupted"] as const) : status && [status];
  const indexed = { metadata: { ...metadata, ...equalityConditions(filter) }, statuses };
  const readIndexPage = async (after: string | undefined) => {
    const { threads, next } = await call.data.searchThreads({
      ...indexed,
      after,
      limit: after ? 200 : Math.min(200, query.offset + query.limit + 1),
    });
    return [threads, next] as const;
  };
  for await (const thread of ids?.length ? threadsById(call, ids) : scanPages(readIndexPage)) {
    if (thread.metadata[temporaryKey] || !mayAddress(call, toPublicId(call, thread.threadId))) continue;
    if (!matchesFilter(thread.metadata, filter) || !hasEntries(thread.metadata, metadata)) continue;
    const shown = await withClientStatus(call, thread);
    if (status && shown.status !== status) continue;
    if (!values || hasEntries((await readWireState(call, thread)).values, values)) yield shown;
  }
}

async function* threadsById(call: ApiCall, ids: readonly string[]): AsyncGenerator<ThreadView, void> {
  for (const id of ids) {
    const thread = await findThread(call, id, {});
    if (thread) yield thread;
  }
}
