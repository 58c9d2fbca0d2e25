/** Converts the items of the long-term store to and from protobuf messages. */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import { invalid } from "../../../../errors.ts";
import type { ItemScope, StoreItem } from "../../../../run/api/thread-search-and-store-api.ts";
import type { JsonObject } from "../../../../run/request/json-types.ts";
import { requireField } from "../../conversion/common-proto-messages.ts";
import * as wire from "../../gen/agentmatic/v1/service_pb.ts";

/** The scope has the same fields on the wire, so this converts in both directions. */
export function pickScope({
  tenant,
  zone,
  user,
  accepts,
}: ItemScope = {}): Pick<ItemScope, "tenant" | "zone" | "user"> {
  if (accepts) throw invalid("accepts", "is a function, which cannot be sent to a remote coordinator; use filter");
  return { tenant, zone, user };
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
