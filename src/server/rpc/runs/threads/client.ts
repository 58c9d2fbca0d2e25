/** Creates, searches, updates, signals and deletes threads on a remote coordinator. */

import type { Client } from "@connectrpc/connect";
import type { DataApi } from "../../../../run/api/thread-search-and-store-api.ts";
import { jsonToWire, objectToWire } from "../../conversion/json.ts";
import { optionalString } from "../../conversion/optional-fields.ts";
import type { RunService } from "../../gen/agentmatic/v1/service_pb.ts";
import { unaryMethod } from "../../unary-call.ts";
import { callerToWire } from "../submission-conversion.ts";
import { searchToWire, type ThreadMethod, threadFromWire } from "./proto-conversion.ts";

export function threadClient(client: Client<typeof RunService>): Pick<DataApi, ThreadMethod> {
  return {
    searchThreads: unaryMethod(
      async ({ statuses = [], inbox = false, excludeChildren = false, ...request }, options) => {
        const message = { ...searchToWire(request), statuses: [...statuses], inbox, excludeChildren };
        const page = await client.searchThreads(message, options);
        return { threads: page.threads.map(threadFromWire), ...optionalString("next", page.next) };
      },
    ),
    createThread: unaryMethod(async ({ threadId, ifExists, metadata = {}, context }, options) => {
      const message = {
        threadId,
        ifExists,
        metadata: objectToWire("metadata", metadata),
        context: callerToWire(context),
      };
      return threadFromWire((await client.createThread(message, options)).thread);
    }),
    getThread: unaryMethod(async ({ threadId }, options) => {
      return threadFromWire((await client.getThread({ threadId }, options)).thread);
    }),
    patchThread: unaryMethod(async ({ threadId, metadata }, options) => {
      const message = { threadId, metadata: objectToWire("metadata", metadata) };
      return threadFromWire((await client.patchThread(message, options)).thread);
    }),
    deleteThread: unaryMethod(async ({ threadId }, options) => {
      await client.deleteThread({ threadId }, options);
    }),
    signal: unaryMethod(
      async ({ threadId, name, payload = null, encoded, idempotencyKey, context, runId }, options) => {
        const message = {
          threadId,
          runId,
          name,
          idempotencyKey,
          payload: jsonToWire("payload", payload),
          ...(encoded && { encoded }),
          context: callerToWire(context),
        };
        return { duplicate: (await client.signal(message, options)).duplicate };
      },
    ),
  };
}
