/** Implements the long-term store for a remote coordinator. */
import type { Client } from "@connectrpc/connect";
import type { ItemRequest, ItemsApi } from "../../../../run/api/thread-search-and-store-api.ts";
import { objectToWire } from "../../conversion/json.ts";
import type { RunService } from "../../gen/agentmatic/v1/service_pb.ts";
import { unaryMethod } from "../../unary-call.ts";
import { callerToWire } from "../submission-conversion.ts";
import { itemFromWire, pickScope } from "./proto-conversion.ts";

export function longTermStoreClient(client: Client<typeof RunService>): ItemsApi {
  return {
    getItem: unaryMethod(async (request, options) => {
      const { item } = await client.getItem(addressToWire(request), options);
      return item ? itemFromWire(item) : null;
    }),
    putItem: unaryMethod(async ({ value, ttlMs, ifUpdatedAtMs, embedding = [], context, ...address }, options) => {
      const content = { value: objectToWire("value", value), ttlMs, ifUpdatedAtMs, embedding: [...embedding] };
      const extraEmbeddings = (address.extraEmbeddings ?? []).map((vector) => ({ embedding: [...vector] }));
      const { keepEmbedding = false, reembed = false } = address;
      await client.putItem(
        {
          ...addressToWire(address),
          ...content,
          extraEmbeddings,
          keepEmbedding,
          reembed,
          context: callerToWire(context),
        },
        options,
      );
    }),
    deleteItem: unaryMethod(async (request, options) => {
      await client.deleteItem(addressToWire(request), options);
    }),
    searchItems: unaryMethod(async ({ prefix = [], filter = {}, embedding = [], limit, offset, ...scope }, options) => {
      const query = { prefix: [...prefix], filter: objectToWire("filter", filter), embedding: [...embedding] };
      const { items } = await client.searchItems({ scope: pickScope(scope), ...query, limit, offset }, options);
      return items.map(itemFromWire);
    }),
    listNamespaces: unaryMethod(async ({ prefix = [], suffix = [], maxDepth, limit, offset, ...scope }, options) => {
      const message = { scope: pickScope(scope), prefix: [...prefix], suffix: [...suffix], maxDepth, limit, offset };
      return (await client.listNamespaces(message, options)).namespaces.map(({ labels }) => labels);
    }),
  };
}

function addressToWire({ namespace, key, ...scope }: ItemRequest) {
  return { scope: pickScope(scope), namespace: [...namespace], key };
}
