/** Serves the long-term store under the caller's residency rule. */

import type { DataRequest, ItemsApi } from "../../../run/api/thread-search-and-store-api.ts";
import { DocumentBackedStore } from "../../../storage/long-term-store/document-backed-store.ts";
import { mayRead, resolveWriter, type Writer } from "./check-access.ts";
import type { DataOptions } from "./data-options.ts";

export function createItemsApi(options: DataOptions): ItemsApi {
  return {
    getItem: (request) => openItems(options, request).getItem(request),
    deleteItem: (request) => openItems(options, request).deleteItem(request),
    searchItems: (request) => openItems(options, request).searchItems(request),
    listNamespaces: (request) => openItems(options, request).listNamespaces(request),
    async putItem(request) {
      await openItems(options, request, resolveWriter(options, request.context)).putItem(request);
    },
  };
}

function openItems(options: DataOptions, request: DataRequest, writer: Writer = {}): DocumentBackedStore {
  return new DocumentBackedStore(options.saver, {
    ...writer,
    ports: options.ports,
    zones: options.enforcer.zones,
    allows: (rule) => mayRead(options, request, rule),
  });
}
