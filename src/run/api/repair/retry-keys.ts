import type { Ids } from "../../../ports.ts";
import { newRunId, newThreadIdInSameZone } from "../../ids.ts";
import { tenantOf } from "../../owner.ts";
import type { Call, CallRequest } from "../middleware.ts";

/** Fills in the ID or key that makes a call safe to send again, unless the caller has set it. */
export function withRetryKey({ name, operation, request }: Call, ids: Ids): CallRequest {
  switch (operation.retry) {
    case "runId":
      if (request.runId !== undefined && request.runId !== null) return request;
      return {
        ...request,
        runId: newRunId(ids, request.threadId, tenantOf(request.context ?? {})),
        ...(name === "submit" && { hasGeneratedId: true }),
      };
    case "newThreadId":
      return { ...request, newThreadId: request.newThreadId ?? newThreadIdInSameZone(ids, request.threadId!) };
    case "threadId":
      return request.threadId === undefined ? { ...request, threadId: ids.next(), ifExists: "return" } : request;
    case "idempotencyKey":
      return { ...request, idempotencyKey: request.idempotencyKey ?? ids.next() };
    case "confirm":
    case "safe":
    case "never":
      return request;
  }
}
