/** Builds the state snapshots that `getState` returns from stored checkpoints. */

import type { Plan } from "../../../engine/graph/execution-plan.ts";
import type { ChannelSpec, StateOf } from "../../../engine/graph/state/channels.ts";
import { loadSnapshot } from "../../../engine/records/checkpoints/load-snapshot.ts";
import { hasOldRecords } from "../../../engine/replay/old-steps/is-old-step.ts";
import { formatTaskResult } from "../../../engine/scope/stream-events.ts";
import { planTasks, type Task } from "../../../engine/state/plan-superstep-tasks.ts";
import { visibleOutput } from "../../../engine/state/select-graph-output.ts";
import type { ErrorValue } from "../../../errors.ts";
import { omitOptionsFromState } from "../../../run/call-options.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { isDone } from "../../../storage/checkpoint/commit-types.ts";
import { decodeBody, sendTargets } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import {
  pendingInterrupts,
  readInterrupts,
  toOpenInterrupt,
} from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { Saver, StoredCheckpoint } from "../../../storage/checkpoint/saver.ts";
import {
  checkpointConfig,
  hasAllNodes,
  type StateSnapshot,
  subgraphNamespace,
  type TaskSnapshot,
} from "./state-snapshot.ts";

/** Converts a stored checkpoint to a state snapshot. If `saver` is given, it also loads the state of subgraphs. */
export async function readStateSnapshot<S extends ChannelSpec>(
  plan: Plan,
  stored: StoredCheckpoint,
  saver?: Saver,
): Promise<StateSnapshot<S>> {
  const { checkpoint } = stored;
  const { threadId, ns, checkpointId, parentId, runId, step } = checkpoint;
  const { source, atMs } = decodeBody(checkpoint);
  const { snapshot, writes } = loadSnapshot(plan, stored);
  const done = new Map(writes.filter(isDone).map((write) => [write.taskId, write]));
  const scheduled = hasAllNodes(plan, [...snapshot.next, ...sendTargets(snapshot.sends)])
    ? planTasks(plan, snapshot, ns)
    : [];
  const tasks: TaskSnapshot[] = [];
  for (const task of scheduled) tasks.push(await readTaskSnapshot(plan, stored, task, done.get(task.id)?.data, saver));
  const remaining = scheduled.filter(({ id }) => !done.has(id)).map(({ node }) => node.name);
  return {
    values: omitOptionsFromState(visibleOutput(plan, snapshot.values)) as StateOf<S>,
    next: scheduled.length > 0 ? remaining : [...snapshot.next, ...snapshot.sends.map(({ node }) => node)],
    config: checkpointConfig(threadId, ns, checkpointId),
    metadata: { source, step, run_id: runId },
    ...(atMs === undefined ? {} : { createdAt: new Date(atMs).toISOString() }),
    ...(parentId === null ? {} : { parentConfig: checkpointConfig(threadId, ns, parentId) }),
    tasks,
    checkpointId,
    parentId,
    runId,
    step,
    source,
    interrupts: pendingInterrupts(stored),
  };
}

/**
 * Lists all tasks in `next`, because timing alone decided which results of a past superstep were stored as pending
 * writes.
 */
export function toHistorySnapshot<S extends ChannelSpec>(snapshot: StateSnapshot<S>): StateSnapshot<S> {
  const { tasks } = snapshot;
  return tasks.length > 0 ? { ...snapshot, next: tasks.map(({ name }) => name) } : snapshot;
}

async function readTaskSnapshot(
  plan: Plan,
  stored: StoredCheckpoint,
  task: Task,
  done: Uint8Array | undefined,
  saver: Saver | undefined,
): Promise<TaskSnapshot> {
  const { checkpoint, writes } = stored;
  const { threadId } = checkpoint;
  const open = new Set(pendingInterrupts(stored).map(({ id }) => id));
  const raised = writes
    .filter(({ kind, taskId }) => kind === "interrupt" && taskId === task.id)
    .flatMap(readInterrupts);
  const failed = writes.find(({ kind, taskId }) => kind === "error" && taskId === task.id);
  const location = {
    plan,
    ns: checkpoint.ns,
    checkpointId: checkpoint.checkpointId,
    step: checkpoint.step + 1,
    fresh: false,
  };
  const isOld = task.node.subgraph?.called && (hasOldRecords(task.id, writes) ?? !decodeBody(checkpoint).replay);
  const read = async (ns: string | undefined) => (ns === undefined ? undefined : await saver?.get(threadId, ns));
  const ns = subgraphNamespace(location, task, isOld);
  // A subgraph with `checkpointer: true` keeps its old namespace in later steps too.
  const keepsState = task.node.subgraph?.state === "thread";
  const inner = (await read(ns)) ?? (keepsState ? await read(subgraphNamespace(location, task, true)) : undefined);
  const state = inner
    ? await readStateSnapshot(task.node.subgraph!.plan, inner, saver)
    : ns && checkpointConfig(threadId, ns);
  const updates = done && (decodeValue(done) as [readonly [string, unknown][]])[0];
  return {
    id: task.id,
    name: task.node.name,
    path: task.path,
    interrupts: raised.filter(({ id }) => open.has(id)).map(toOpenInterrupt),
    ...(failed ? { error: (decodeValue(failed.data) as { error: ErrorValue }).error } : {}),
    ...(updates ? { result: omitOptionsFromState(formatTaskResult(updates)) } : {}),
    ...(state ? { state } : {}),
  };
}
