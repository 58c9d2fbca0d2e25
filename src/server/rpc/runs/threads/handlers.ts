/** The `RunService` handlers that create, search, update, signal and delete threads. */

import type { ServiceImpl } from "@connectrpc/connect";
import type { CreateThreadRequest, ThreadStatus } from "../../../../run/api/thread-search-and-store-api.ts";
import { contextFromWire } from "../../conversion/common-proto-messages.ts";
import { jsonFromWire } from "../../conversion/json.ts";
import type { RunService } from "../../gen/agentmatic/v1/service_pb.ts";
import type { WrapUnary } from "../unary-handler.ts";
import { searchFromWire, type ThreadMethod, threadToWire } from "./proto-conversion.ts";

export function threadHandlers(unary: WrapUnary): Pick<ServiceImpl<typeof RunService>, ThreadMethod> {
  return {
    searchThreads: unary(async ({ inbox, excludeChildren, ...request }, { runs }) => {
      const statuses = request.statuses as ThreadStatus[];
      const { threads, next = "" } = await runs.searchThreads({
        ...searchFromWire(request),
        statuses,
        ...(inbox && { inbox }),
        ...(excludeChildren && { excludeChildren }),
      });
      return { threads: threads.map(threadToWire), next };
    }),
    createThread: unary(async ({ threadId, metadata, ifExists, context }, { known, runs }) => {
      const thread = await runs.createThread({
        threadId,
        metadata,
        ifExists: ifExists as CreateThreadRequest["ifExists"],
        context: { ...contextFromWire(context), ...known },
      });
      return { thread: threadToWire(thread) };
    }),
    getThread: unary(async ({ threadId }, { runs }) => ({ thread: threadToWire(await runs.getThread({ threadId })) })),
    patchThread: unary(async ({ threadId, metadata }, { runs }) => ({
      thread: threadToWire(await runs.patchThread({ threadId, metadata: metadata ?? {} })),
    })),
    deleteThread: unary(async ({ threadId }, { runs }) => {
      await runs.deleteThread({ threadId });
      return {};
    }),
    signal: unary(({ threadId, name, payload, encoded, idempotencyKey, context, runId }, { known, runs }) =>
      runs.signal({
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
