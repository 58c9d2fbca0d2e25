/** Converts a thread's state to LangGraph's wire format. */

import type { TaskView, ThreadState } from "../../../run/api/runs-api.ts";
import type { ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import { requestIdOf } from "../../../run/former-records.ts";
import type { Json, JsonObject } from "../../../run/request/json-types.ts";
import { omitUndefined } from "../../http/request-body.ts";
import { toClientValues } from "../graphs/message-conversion.ts";
import { toTimestamp } from "../iso-timestamp.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import type { RequestFields } from "../request/request-fields.ts";
import { toPublicId } from "../request/zone-prefixed-ids.ts";
import { isQuestion } from "../runs/is-question.ts";
import { isCopyRun } from "../runs/run-views.ts";
import { graphOfThread } from "../thread-records/thread-access.ts";
import { regenerateFields } from "./stopped-answers.ts";

export interface WireState extends Readonly<Record<string, unknown>> {
  readonly values: Json;
  readonly metadata: object;
}

export interface StateQuery {
  readonly checkpointId?: string | undefined;
  readonly ns?: string | undefined;
  readonly subgraphs?: boolean | undefined;
}

/** A thread without checkpoints has an empty state. Throws `NotFound` for an unknown `checkpointId`. */
export async function readWireState(
  call: ApiCall,
  thread: ThreadView,
  { subgraphs, ...query }: StateQuery = {},
): Promise<WireState> {
  const reading = call.runs.getState(omitUndefined({ threadId: thread.threadId, ...query }));
  const state = await (query.checkpointId ? reading : reading.catch(ignoreNotFound));
  if (state) return await toWireState(call, thread, state, subgraphs);
  const checkpoint = toCheckpoint(toPublicId(call, thread.threadId), null, query.ns);
  return {
    values: {},
    next: [],
    tasks: [],
    interrupts: [],
    metadata: {},
    created_at: null,
    checkpoint,
    parent_checkpoint: null,
  };
}

export async function toWireState(
  call: ApiCall,
  thread: ThreadView,
  state: ThreadState,
  subgraphs = false,
): Promise<WireState> {
  const threadId = toPublicId(call, thread.threadId);
  const graph = graphOfThread(call, thread);
  const { graph_id, assistant_id } = thread.metadata;
  const runId = writerIdOf(state);
  const tasks = tasksOf(state).map(async ({ ns, error = null, result = null, ...task }) => ({
    ...task,
    path: ["__pregel_pull", task.name],
    error,
    result,
    checkpoint: ns && !subgraphs ? { thread_id: threadId, checkpoint_ns: ns } : null,
    state: ns && subgraphs ? await readWireState(call, thread, { ns, subgraphs }) : null,
  }));
  return {
    values: toClientValues(graph, state.values),
    next: state.next,
    tasks: await Promise.all(tasks),
    interrupts: state.interrupts.filter(isQuestion),
    metadata: {
      source: state.source,
      step: toWireStep(state.step, state.tasks !== undefined),
      parents: {},
      thread_id: threadId,
      ...(runId && !isCopyRun(runId) && { run_id: toPublicId(call, runId) }),
      graph_id,
      assistant_id,
    },
    created_at: toTimestamp(state.createdAtMs ?? thread.createdAtMs),
    checkpoint: toCheckpoint(threadId, state.checkpointId, state.ns),
    parent_checkpoint: state.parentId
      ? { ...toCheckpoint(threadId, state.parentId, state.ns), ...regenerateFields(state) }
      : null,
  };
}

/** Returns the ID of the submission or resume that wrote a checkpoint, or "" if no run did. */
export function writerIdOf({ runId, originalRunId }: ThreadState): string {
  return requestIdOf(originalRunId ?? runId);
}

/** LangGraph counts from -1, which the store cannot represent. */
export function toWireStep(step: number, isHosted: boolean): number {
  return isHosted ? step - 1 : step;
}

export function toCheckpoint(threadId: string, checkpointId: string | null, ns = ""): JsonObject {
  return { thread_id: threadId, checkpoint_ns: ns, checkpoint_id: checkpointId, checkpoint_map: null };
}

/** A native graph reports no tasks, but the IDs of its interrupts contain their node's name. */
export function tasksOf({ tasks, next, interrupts, checkpointId }: ThreadState): readonly TaskView[] {
  if (tasks) return tasks;
  const taskIndex = (interruptId: string) =>
    Math.max(
      0,
      next.findIndex((name) => interruptId.includes(`|${name}!`)),
    );
  return next.map((name, index) => ({
    id: `${checkpointId}-${index}`,
    name,
    interrupts: interrupts.filter(isQuestion).filter(({ id }) => taskIndex(id) === index),
  }));
}

export function readCheckpoint(fields: RequestFields): StateQuery {
  const checkpoint = fields.nested("checkpoint");
  return {
    checkpointId: checkpoint.string("checkpoint_id") ?? fields.string("checkpoint_id"),
    ns: checkpoint.string("checkpoint_ns") || undefined,
  };
}
