/** The `RunService` handlers that create, search, update, signal and delete threads. */

import type { ServiceImpl } from "@connectrpc/connect";
import type { CreateThreadRequest, DataApi, ThreadStatus } from "../../../../run/api/thread-search-and-store-api.ts";
import { contextFromWire } from "../../conversion/common-proto-messages.ts";
import { jsonFromWire } from "../../conversion/json.ts";
import type { RunService } from "../../gen/agentmatic/v1/service_pb.ts";
import type { WrapUnary } from "../unary-handler.ts";
import { searchFromWire, type ThreadMethod, threadToWire } from "./proto-conversion.ts";

export function threadHandlers(data: DataApi, unary: WrapUnary): Pick<ServiceImpl<typeof RunService>, ThreadMethod> {
  return {
    searchThreads: unary(async ({ inbox, excludeChildren, ...request }) => {
      const statuses = request.statuses as ThreadStatus[];
      const { threads, next = "" } = await data.searchThreads({
        ...searchFromWire(request),
        statuses,
        ...(inbox && { inbox }),
        ...(excludeChildren && { excludeChildren }),
      });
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
    getThread: unary(async ({ threadId }) => ({ thread: threadToWire(await data.getThread({ threadId })) })),
    patchThread: unary(async ({ threadId, metadata }) => ({
      thread: threadToWire(await data.patchThread({ threadId, metadata: metadata ?? {} })),
    })),
    deleteThread: unary(async ({ threadId }) => {
      await data.deleteThread({ threadId });
      return {};
    }),
    signal: unary(({ threadId, name, payload, encoded, idempotencyKey, context, runId }, { known }) =>
      data.signal({
        threadId,
        runId,
        name,
        idempotencyKey,
        ...(encoded.length > 0 ? { encoded } : { payload: payload && jsonFromWire("payload", payload) }),
        context: { ...contextFromWire(context), ...known },
      }),
    ),
  };
}
