/** Converts the checkpoints of LangGraph.js graphs to their API representation. */

import type { TaskView, ThreadState } from "../../run/api/runs-api.ts";
import { isObject } from "../../run/request/field-validators.ts";
import { toReaderJson } from "../../storage/checkpoint/codec/to-lossy-json.ts";
import { decodeBody, selectOutputValues } from "../../storage/checkpoint/format/checkpoint-body.ts";
import { decodeChannelValues } from "../../storage/checkpoint/format/decode-channel-values.ts";
import { interruptsIn, pendingInterrupts } from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import {
  applyPendingState,
  type HostedTask,
  readPendingState,
  readPublishedDetails,
} from "../../storage/checkpoint/format/hosted-graph-checkpoint-copy.ts";
import { withStoppedMessages } from "../../storage/checkpoint/format/stopped-messages.ts";
import {
  interpretCheckpoint,
  readOrigin,
  readTaskResult,
} from "../../storage/checkpoint/langgraph/interpret-checkpoint.ts";
import { wrapperOutput } from "../../storage/checkpoint/langgraph/legacy-wrapper-state.ts";
import { decodeNamespace } from "../../storage/checkpoint/langgraph/namespace-encoding.ts";
import { parseSerialized } from "../../storage/checkpoint/langgraph/plain-message-conversion.ts";
import type { StoredCheckpoint } from "../../storage/checkpoint/saver.ts";
import { interruptView, stateToJson, threadState } from "./response-views.ts";

/** As in LangGraph, the current state includes the writes of finished tasks, and a historical one does not. */
export function publishedThreadState(stored: StoredCheckpoint, isHistorical: boolean): ThreadState {
  const { checkpoint } = stored;
  const state = threadState(stored, isHistorical);
  const pending = readPendingState(stored);
  const tasks = (pending ?? readPublishedDetails(checkpoint))!.tasks.map(taskView);
  if (isHistorical || !pending) return { ...state, tasks };
  const open = new Set(state.interrupts.map(({ id }) => id));
  const applyChanges = () =>
    selectOutputValues(decodeBody(checkpoint), applyPendingState(decodeChannelValues(checkpoint), pending));
  return {
    ...state,
    values: pending.changes.length > 0 ? stateToJson(withStoppedMessages(applyChanges(), stored)) : state.values,
    next: pending.next,
    tasks: tasks.map((task) => ({ ...task, interrupts: task.interrupts.filter(({ id }) => open.has(id)) })),
  };
}

/** Adds what only the companion's original of a published checkpoint has: its first writer, and its tasks' results. */
export function addOriginalDetails(state: ThreadState, { checkpoint, writes }: StoredCheckpoint): ThreadState {
  const { runId } = readOrigin(checkpoint);
  const tasks = state.tasks?.map((task) => {
    const result = task.result === undefined && readTaskResult(writes, task.id);
    return result ? { ...task, result: stateToJson(result) } : task;
  });
  return { ...state, ...(tasks && { tasks }), ...(runId && runId !== state.runId && { originalRunId: runId }) };
}

/** Presents a checkpoint of the companion thread as one of `threadId`. No run has published it there. */
export function companionThreadState(threadId: string, stored: StoredCheckpoint, isHistorical: boolean): ThreadState {
  const { checkpointId, parentId, step, ns } = stored.checkpoint;
  const { source, runId, atMs, values, tasks } = interpretCheckpoint(stored);
  const unfinished = tasks.filter(({ result }) => result === undefined);
  return {
    threadId,
    checkpointId,
    runId: "",
    ...(runId && { originalRunId: runId }),
    step,
    source,
    values: stateToJson(values),
    next: (isHistorical ? tasks : unfinished).map(({ name }) => name),
    interrupts: unfinished.flatMap(({ interrupts }) => interrupts.map(interruptView)),
    tasks: tasks.map(taskView),
    ns: decodeNamespace(ns),
    ...(parentId === null ? {} : { parentId }),
    ...(atMs === undefined ? {} : { createdAtMs: atMs }),
  };
}

/** Adds what only the wrapper graph of release 0.1 stored: which interrupts are answered, and the `DeltaChannel`s. */
export function addWrapperState(state: ThreadState, wrapper: StoredCheckpoint): ThreadState {
  const open = new Set(pendingInterrupts(wrapper).map(({ id }) => id));
  const raised = interruptsIn(wrapper.writes);
  const answered = new Set(raised.filter(({ id }) => !open.has(id)).flatMap(({ id, alias }) => [id, alias]));
  const interrupts = state.interrupts.filter(({ id }) => !answered.has(id));
  const serialized = wrapperOutput(decodeChannelValues(wrapper.checkpoint));
  const output = serialized && parseSerialized(serialized);
  if (!isObject(output) || !isObject(state.values)) return { ...state, interrupts };
  return { ...state, interrupts, values: toReaderJson({ ...output, __interrupt__: undefined, ...state.values }) };
}

function taskView({ interrupts, result, ...task }: HostedTask): TaskView {
  return {
    ...task,
    interrupts: interrupts.map(interruptView),
    ...(result === undefined ? {} : { result: toReaderJson(result) }),
  };
}
