/** Implements `DataApi` for a remote coordinator. */

import type { CallOptions, Client } from "@connectrpc/connect";
import { type CallerContext, normalizeContext } from "../../run/request/normalize-run-context.ts";
import type { DataApi, ItemRequest } from "../../run/thread-search-and-store-api.ts";
import { contextToWire } from "../conversion/common-proto-messages.ts";
import { statusToWire } from "../conversion/enums.ts";
import { jsonToWire, objectToWire } from "../conversion/json.ts";
import type { RunService } from "../gen/agentmatic/v1/service_pb.ts";
import { unaryCall } from "../unary-call.ts";
import { optionalString, runFromWire } from "./proto-conversion.ts";
import { itemFromWire, pickScope, searchToWire, threadFromWire } from "./thread-search-and-store-conversion.ts";
import { graphDescriptionFromWire, timelineFromWire } from "./timeline-and-graph-conversion.ts";

export function dataClient(client: Client<typeof RunService>): DataApi {
  return {
    searchRuns: unary(async ({ statuses = [], ...request }, options) => {
      const page = await client.searchRuns({ ...searchToWire(request), statuses: statuses.map(statusToWire) }, options);
      return { runs: page.runs.map((run) => runFromWire("run", run)), ...optionalString("next", page.next) };
    }),
    searchThreads: unary(async ({ statuses = [], ...request }, options) => {
      const page = await client.searchThreads({ ...searchToWire(request), statuses: [...statuses] }, options);
      return { threads: page.threads.map(threadFromWire), ...optionalString("next", page.next) };
    }),
    createThread: unary(async ({ threadId, ifExists, metadata = {}, context }, options) => {
      const message = {
        threadId,
        ifExists,
        metadata: objectToWire("metadata", metadata),
        context: callerToWire(context),
      };
      return threadFromWire((await client.createThread(message, options)).thread);
    }),
    getTimeline: unary(async ({ runId, after = 0 }, options) => {
      return timelineFromWire(await client.getTimeline({ runId, after }, options));
    }),
    listGraphs: unary(async (_request, options) => {
      return (await client.listGraphs({}, options)).graphs.map(graphDescriptionFromWire);
    }),
    getThread: unary(async ({ threadId }, options) => {
      return threadFromWire((await client.getThread({ threadId }, options)).thread);
    }),
    patchThread: unary(async ({ threadId, metadata }, options) => {
      const message = { threadId, metadata: objectToWire("metadata", metadata) };
      return threadFromWire((await client.patchThread(message, options)).thread);
    }),
    deleteThread: unary(async ({ threadId }, options) => {
      await client.deleteThread({ threadId }, options);
    }),
    signal: unary(async ({ threadId, name, payload = null, idempotencyKey, context }, options) => {
      const message = {
        threadId,
        name,
        idempotencyKey,
        payload: jsonToWire("payload", payload),
        context: callerToWire(context),
      };
      return { duplicate: (await client.signal(message, options)).duplicate };
    }),
    getItem: unary(async (request, options) => {
      const { item } = await client.getItem(addressToWire(request), options);
      return item ? itemFromWire(item) : null;
    }),
    putItem: unary(async ({ value, ttlMs, ifUpdatedAtMs, embedding = [], context, ...address }, options) => {
      const content = { value: objectToWire("value", value), ttlMs, ifUpdatedAtMs, embedding: [...embedding] };
      await client.putItem({ ...addressToWire(address), ...content, context: callerToWire(context) }, options);
    }),
    deleteItem: unary(async (request, options) => {
      await client.deleteItem(addressToWire(request), options);
    }),
    searchItems: unary(async ({ prefix = [], filter = {}, embedding = [], limit, offset, ...scope }, options) => {
      const query = { prefix: [...prefix], filter: objectToWire("filter", filter), embedding: [...embedding] };
      const { items } = await client.searchItems({ scope: pickScope(scope), ...query, limit, offset }, options);
      return items.map(itemFromWire);
    }),
    listNamespaces: unary(async ({ prefix = [], suffix = [], maxDepth, limit, offset, ...scope }, options) => {
      const message = { scope: pickScope(scope), prefix: [...prefix], suffix: [...suffix], maxDepth, limit, offset };
      return (await client.listNamespaces(message, options)).namespaces.map(({ labels }) => labels);
    }),
  };
}

function unary<Request, Response>(call: (request: Request, options: CallOptions) => Promise<Response>) {
  return (request: Request, signal?: AbortSignal) => unaryCall(signal, (options) => call({ ...request }, options));
}

function addressToWire({ namespace, key, ...scope }: ItemRequest) {
  return { scope: pickScope(scope), namespace: [...namespace], key };
}

function callerToWire(context: CallerContext = {}) {
  return contextToWire({ correlationId: "", ...normalizeContext(context) });
}
