/** Converts `DataApi` values to and from protobuf messages. */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import type { JsonObject } from "../../run/request/json-types-and-limits.ts";
import type {
  ItemScope,
  SearchRequest,
  StoreItem,
  ThreadStatus,
  ThreadView,
} from "../../run/thread-search-and-store-api.ts";
import { requireField } from "../conversion/common-proto-messages.ts";
import { objectToWire } from "../conversion/json.ts";
import * as wire from "../gen/agentmatic/v1/service_pb.ts";
import { optionalString } from "./proto-conversion.ts";

type SearchFields = Omit<SearchRequest<never>, "statuses">;
type WireSearchFields = Pick<wire.SearchRunsRequest, "filter" | "after" | "limit">;

export function searchToWire(request: SearchFields): WireSearchFields {
  const { graph, tenant, threadId, metadata, sinceMs, untilMs, after = "", limit } = request;
  const filter = create(wire.SearchFilterSchema, {
    graph,
    tenant,
    threadId,
    metadata: metadata && objectToWire("metadata", metadata),
    since: sinceMs === undefined ? undefined : timestampFromMs(sinceMs),
    until: untilMs === undefined ? undefined : timestampFromMs(untilMs),
  });
  return { filter, after, limit };
}

export function searchFromWire({ filter, after, limit }: WireSearchFields): SearchFields {
  const { graph, tenant, threadId, metadata, since, until } = filter ?? {};
  const times = { sinceMs: since && timestampMs(since), untilMs: until && timestampMs(until) };
  return { graph, tenant, threadId, metadata, ...times, ...optionalString("after", after), limit };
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

/** The scope has the same fields on the wire, so this converts in both directions. */
export function pickScope({ tenant, zone }: ItemScope = {}): Pick<ItemScope, "tenant" | "zone"> {
  return { tenant, zone };
}

export function itemToWire(item: StoreItem): wire.Item {
  return create(wire.ItemSchema, {
    namespace: [...item.namespace],
    key: item.key,
    valueJson: JSON.stringify(item.value),
    createdAt: timestampFromMs(item.createdAtMs),
    updatedAt: timestampFromMs(item.updatedAtMs),
    expiresAt: item.expiresAtMs === undefined ? undefined : timestampFromMs(item.expiresAtMs),
    score: item.score,
  });
}

export function itemFromWire(item: wire.Item): StoreItem {
  return {
    namespace: item.namespace,
    key: item.key,
    value: JSON.parse(item.valueJson) as JsonObject,
    createdAtMs: timestampMs(requireField("item.created_at", item.createdAt)),
    updatedAtMs: timestampMs(requireField("item.updated_at", item.updatedAt)),
    ...(item.expiresAt && { expiresAtMs: timestampMs(item.expiresAt) }),
    ...(item.score === undefined ? {} : { score: item.score }),
  };
}
