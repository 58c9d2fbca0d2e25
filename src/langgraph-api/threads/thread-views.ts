/** Converts threads to LangGraph's wire format. */

import type { ThreadView } from "../../run/api/thread-search-and-store-api.ts";
import type { JsonObject } from "../../run/request/json-types.ts";
import { toClientValues } from "../graphs/message-conversion.ts";
import { toTimestamp } from "../iso-timestamp.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { toPublicId } from "../request/zone-prefixed-ids.ts";
import { tasksOf } from "./state-views.ts";
import { graphOfThread } from "./thread-access.ts";

export function toThreadSummary(
  call: ApiCall,
  { threadId, status, metadata, createdAtMs, updatedAtMs }: ThreadView,
): JsonObject {
  const updated = toTimestamp(updatedAtMs);
  return {
    thread_id: toPublicId(call, threadId),
    status,
    metadata,
    config: {},
    created_at: toTimestamp(createdAtMs),
    updated_at: updated,
    state_updated_at: updated,
  };
}

export async function toWireThread(call: ApiCall, thread: ThreadView): Promise<Readonly<Record<string, unknown>>> {
  const state = await call.runs.getState({ threadId: thread.threadId }).catch(ignoreNotFound);
  const interrupted = (state ? tasksOf(state) : []).filter(({ interrupts }) => interrupts.length > 0);
  return {
    ...toThreadSummary(call, thread),
    values: state ? toClientValues(graphOfThread(call, thread), state.values) : {},
    interrupts: Object.fromEntries(interrupted.map(({ id, interrupts }) => [id, interrupts])),
  };
}
