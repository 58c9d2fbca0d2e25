/** The `RunService` handlers that serve a `DataApi`. */

import type { Message } from "@bufbuild/protobuf";
import type { HandlerContext, ServiceImpl } from "@connectrpc/connect";
import type { CallerContext } from "../../run/request/normalize-run-context.ts";
import type { CreateThreadRequest, DataApi, DataMethod, ThreadStatus } from "../../run/thread-search-and-store-api.ts";
import { contextFromWire, requireField } from "../conversion/common-proto-messages.ts";
import { statusFromWire } from "../conversion/enums.ts";
import { jsonFromWire } from "../conversion/json.ts";
import type { RunService } from "../gen/agentmatic/v1/service_pb.ts";
import { runToWire } from "./proto-conversion.ts";
import { itemToWire, pickScope, searchFromWire, threadToWire } from "./thread-search-and-store-conversion.ts";
import { asMessageInit } from "./timeline-and-graph-conversion.ts";

/** Adds request validation, caller lookup and error mapping to a handler. */
type WrapUnary = <Request extends Message, Response>(
  handle: (request: Request, caller: { readonly known: CallerContext }) => Promise<Response>,
) => (request: Request, context: HandlerContext) => Promise<Response>;

export function dataHandlers(data: DataApi, unary: WrapUnary): Pick<ServiceImpl<typeof RunService>, DataMethod> {
  return {
    searchRuns: unary(async (request) => {
      const statuses = request.statuses.map((status, index) => statusFromWire(`statuses[${index}]`, status));
      const { runs, next = "" } = await data.searchRuns({ ...searchFromWire(request), statuses });
      return { runs: runs.map(runToWire), next };
    }),
    searchThreads: unary(async (request) => {
      const statuses = request.statuses as ThreadStatus[];
      const { threads, next = "" } = await data.searchThreads({ ...searchFromWire(request), statuses });
      return { threads: threads.map(threadToWire), next };
    }),
    createThread: unary(async ({ threadId, metadata, ifExists, context }, { known }) => {
      const thread = await data.createThread({
        threadId,
        metadata,
        ifExists: ifExists as CreateThreadRequest["ifExists"],
        context: { ...contextFromWire(context), ...known },
      });
      return { thread: threadToWire(thread) };
    }),
    getTimeline: unary(async ({ runId, after }) => asMessageInit(await data.getTimeline({ runId, after }))),
    listGraphs: unary(async () => ({ graphs: (await data.listGraphs({})).map(asMessageInit) })),
    getThread: unary(async ({ threadId }) => ({ thread: threadToWire(await data.getThread({ threadId })) })),
    patchThread: unary(async ({ threadId, metadata }) => ({
      thread: threadToWire(await data.patchThread({ threadId, metadata: metadata ?? {} })),
    })),
    deleteThread: unary(async ({ threadId }) => {
      await data.deleteThread({ threadId });
      return {};
    }),
    signal: unary(({ threadId, name, payload, idempotencyKey, context }, { known }) =>
      data.signal({
        threadId,
        name,
        idempotencyKey,
        payload: payload && jsonFromWire("payload", payload),
        context: { ...contextFromWire(context), ...known },
      }),
    ),
    getItem: unary(async ({ scope, namespace, key }) => {
      const item = await data.getItem({ ...pickScope(scope), namespace, key });
      return item ? { item: itemToWire(item) } : {};
    }),
    putItem: unary(async ({ scope, namespace, key, value, ttlMs, ifUpdatedAtMs, embedding, context }, { known }) => {
      await data.putItem({
        ...pickScope(scope),
        namespace,
        key,
        value: requireField("value", value),
        ttlMs,
        ifUpdatedAtMs,
        embedding: embedding.length > 0 ? embedding : undefined,
        context: { ...contextFromWire(context), ...known },
      });
      return {};
    }),
    deleteItem: unary(async ({ scope, namespace, key }) => {
      await data.deleteItem({ ...pickScope(scope), namespace, key });
      return {};
    }),
    searchItems: unary(async ({ scope, prefix, filter, embedding, limit, offset }) => {
      const query = { prefix, filter, embedding: embedding.length > 0 ? embedding : undefined, limit, offset };
      return { items: (await data.searchItems({ ...pickScope(scope), ...query })).map(itemToWire) };
    }),
    listNamespaces: unary(async ({ scope, prefix, suffix, maxDepth, limit, offset }) => {
      const namespaces = await data.listNamespaces({ ...pickScope(scope), prefix, suffix, maxDepth, limit, offset });
      return { namespaces: namespaces.map((labels) => ({ labels: [...labels] })) };
    }),
  };
}
