/** Converts thread records and search filters to and from protobuf messages. */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import type { SearchRequest, ThreadStatus, ThreadView } from "../../../../run/api/thread-search-and-store-api.ts";
import { requireField } from "../../conversion/common-proto-messages.ts";
import { objectToWire } from "../../conversion/json.ts";
import { optionalString } from "../../conversion/optional-fields.ts";
import * as wire from "../../gen/agentmatic/v1/service_pb.ts";

export type ThreadMethod = "searchThreads" | "createThread" | "getThread" | "patchThread" | "deleteThread" | "signal";

type SearchFields = Omit<SearchRequest<never>, "statuses">;
type WireSearchFields = Pick<wire.SearchRunsRequest, "filter" | "after" | "limit">;

export function searchToWire(request: SearchFields): WireSearchFields {
  const { graph, tenant, threadId, metadata, sinceMs, untilMs, after = "", limit } = request;
  const filter = create(wire.SearchFilterSchema, {
    graph,
    tenant,
    threadId,
    metadata: metadata && objectToWire("metadata", metadata),
    metadataText: { ...request.metadataText },
    since: sinceMs === undefined ? undefined : timestampFromMs(sinceMs),
    until: untilMs === undefined ? undefined : timestampFromMs(untilMs),
  });
  return { filter, after, limit };
}

export function searchFromWire({ filter, after, limit }: WireSearchFields): SearchFields {
  const { graph, tenant, threadId, metadata, metadataText, since, until } = filter ?? {};
  const times = { sinceMs: since && timestampMs(since), untilMs: until && timestampMs(until) };
  return { graph, tenant, threadId, metadata, metadataText, ...times, ...optionalString("after", after), limit };
}

export function threadToWire({ metadata, createdAtMs, updatedAtMs, ...fields }: ThreadView): wire.Thread {
  return create(wire.ThreadSchema, {
    ...fields,
    metadata: objectToWire("metadata", metadata),
    createdAt: timestampFromMs(createdAtMs),
    updatedAt: timestampFromMs(updatedAtMs),
  });
}

export function threadFromWire(message: wire.Thread | undefined): ThreadView {
  const thread = requireField("thread", message);
  return {
    threadId: thread.threadId,
    status: thread.status as ThreadStatus,
    metadata: thread.metadata ?? {},
    createdAtMs: timestampMs(requireField("thread.created_at", thread.createdAt)),
    updatedAtMs: timestampMs(requireField("thread.updated_at", thread.updatedAt)),
    ...optionalString("graph", thread.graph),
    ...optionalString("lastRunId", thread.lastRunId),
  };
}
