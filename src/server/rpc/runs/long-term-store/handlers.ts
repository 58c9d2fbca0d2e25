/** The `RunService` handlers for the long-term store. */
import type { ServiceImpl } from "@connectrpc/connect";
import type { ItemsApi } from "../../../../run/api/thread-search-and-store-api.ts";
import { contextFromWire, requireField } from "../../conversion/common-proto-messages.ts";
import type { RunService } from "../../gen/agentmatic/v1/service_pb.ts";
import type { WrapUnary } from "../unary-handler.ts";
import { itemToWire, pickScope } from "./proto-conversion.ts";

export function longTermStoreHandlers(unary: WrapUnary): Pick<ServiceImpl<typeof RunService>, keyof ItemsApi> {
  return {
    getItem: unary(async ({ scope, namespace, key }, { runs }) => {
      const item = await runs.getItem({ ...pickScope(scope), namespace, key });
      return item ? { item: itemToWire(item) } : {};
    }),
    putItem: unary(async (request, { known, runs }) => {
      const { scope, namespace, key, value, ttlMs, ifUpdatedAtMs, embedding, extraEmbeddings, context } = request;
      await runs.putItem({
        ...pickScope(scope),
        namespace,
        key,
        value: requireField("value", value),
        ttlMs,
        ifUpdatedAtMs,
        embedding: embedding.length > 0 ? embedding : undefined,
        ...(extraEmbeddings.length > 0 && { extraEmbeddings: extraEmbeddings.map((extra) => extra.embedding) }),
        ...(request.keepEmbedding && { keepEmbedding: true }),
        ...(request.reembed && { reembed: true }),
        context: { ...contextFromWire(context), ...known },
      });
      return {};
    }),
    deleteItem: unary(async ({ scope, namespace, key }, { runs }) => {
      await runs.deleteItem({ ...pickScope(scope), namespace, key });
      return {};
    }),
    searchItems: unary(async ({ scope, prefix, filter, embedding, limit, offset }, { runs }) => {
      const query = { prefix, filter, embedding: embedding.length > 0 ? embedding : undefined, limit, offset };
      return { items: (await runs.searchItems({ ...pickScope(scope), ...query })).map(itemToWire) };
    }),
    listNamespaces: unary(async ({ scope, prefix, suffix, maxDepth, limit, offset }, { runs }) => {
      const namespaces = await runs.listNamespaces({ ...pickScope(scope), prefix, suffix, maxDepth, limit, offset });
      return { namespaces: namespaces.map((labels) => ({ labels: [...labels] })) };
    }),
  };
}
