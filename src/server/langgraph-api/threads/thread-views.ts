/** Converts threads to LangGraph's wire format. */

import type { ThreadState } from "../../../run/api/runs-api.ts";
import type { ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import { isChildWaitId } from "../../../run/child-ids.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import { ttlKey, ttlOf } from "../../../run/store/thread-record.ts";
import { toClientValues } from "../graphs/message-conversion.ts";
import { toTimestamp } from "../iso-timestamp.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { toPublicId } from "../request/zone-prefixed-ids.ts";
import { findDelayedThreads } from "../runs/find-runs.ts";
import { isQuestion } from "../runs/is-question.ts";
import { graphOfThread } from "../thread-records/thread-access.ts";
import { tasksOf } from "./state-views.ts";

export function toThreadSummary(
  call: ApiCall,
  { threadId, status, metadata, createdAtMs, updatedAtMs }: ThreadView,
): JsonObject {
  const { [ttlKey]: _ttl, ...shown } = metadata;
  const ttl = ttlOf(metadata);
  const updated = toTimestamp(updatedAtMs);
  return {
    thread_id: toPublicId(call, threadId),
    status,
    metadata: shown,
    ...(ttl && {
      ttl: {
        strategy: ttl.strategy,
        ttl_minutes: ttl.ttlMs / 60_000,
        expires_at: toTimestamp(updatedAtMs + ttl.ttlMs),
      },
    }),
    config: {},
    created_at: toTimestamp(createdAtMs),
    updated_at: updated,
    state_updated_at: updated,
  };
}

export async function toWireThread(call: ApiCall, thread: ThreadView): Promise<Readonly<Record<string, unknown>>> {
  const [state, shown] = await Promise.all([
    call.runs.getState({ threadId: thread.threadId }).catch(ignoreNotFound),
    withDelayStatus(call, thread),
  ]);
  const interrupted = (state ? tasksOf(state) : []).filter(({ interrupts }) => interrupts.length > 0);
  return {
    ...toThreadSummary(call, withWaitStatus(shown, state)),
    values: state ? toClientValues(graphOfThread(call, thread), state.values) : {},
    interrupts: Object.fromEntries(interrupted.map(({ id, interrupts }) => [id, interrupts])),
  };
}

/** A thread with a delayed run is busy. */
export async function withDelayStatus(call: ApiCall, thread: ThreadView): Promise<ThreadView> {
  return thread.status !== "busy" && (await hasDelayedRun(call, thread)) ? { ...thread, status: "busy" } : thread;
}

export async function hasDelayedRun(call: ApiCall, { threadId }: ThreadView): Promise<boolean> {
  return (await findDelayedThreads(call, threadId)).size > 0;
}

/** Returns the thread with the status that clients see, unless it has a delayed run. */
export async function withClientStatus(call: ApiCall, thread: ThreadView): Promise<ThreadView> {
  if (thread.status !== "interrupted" || graphOfThread(call, thread)?.plan.hosted) return thread;
  return withWaitStatus(thread, await call.runs.getState({ threadId: thread.threadId }).catch(ignoreNotFound));
}

/** Whether the thread's work continues in child runs, and needs no answer. */
export async function isAwaitingChildren(call: ApiCall, thread: ThreadView): Promise<boolean> {
  if (thread.status === "idle" || graphOfThread(call, thread)?.plan.hosted) return false;
  const { interrupts = [] } = (await call.runs.getState({ threadId: thread.threadId }).catch(ignoreNotFound)) ?? {};
  return interrupts.some(({ id }) => isChildWaitId(id)) && !interrupts.some(isQuestion);
}

/** A thread that only sleeps or awaits a signal is busy. */
function withWaitStatus(thread: ThreadView, state: ThreadState | undefined): ThreadView {
  const isWaiting = thread.status === "interrupted" && state?.interrupts.length && !state.interrupts.some(isQuestion);
  return isWaiting ? { ...thread, status: "busy" } : thread;
}
