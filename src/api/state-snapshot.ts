/** Builds the state snapshots that `getState` returns. They include the fields that LangGraph.js has. */
import { type CheckpointSource, decodeBody, sendTargets } from "../checkpoint/checkpoint-body.ts";
import { decodeValue } from "../checkpoint/codec/state-codec.ts";
import { isDone } from "../checkpoint/commit-types.ts";
import {
  type OpenInterrupt,
  pendingInterrupts,
  readInterrupts,
  toOpenInterrupt,
} from "../checkpoint/decode-stored-interrupts.ts";
import type { Saver, StoredCheckpoint } from "../checkpoint/saver.ts";
import { formatTaskResult } from "../engine/events/stream-events.ts";
import { blankSnapshot } from "../engine/state/in-memory-snapshot.ts";
import { loadSnapshot } from "../engine/state/load-snapshot.ts";
import { visibleOutput } from "../engine/state/select-graph-output.ts";
import { callNamespace, threadNamespace } from "../engine/subgraphs/namespaces.ts";
import { planTasks, type Task } from "../engine/tasks/plan-superstep-tasks.ts";
import type { ErrorValue } from "../errors.ts";
import type { Plan } from "../graph/execution-plan.ts";
import type { ChannelSpec, StateOf } from "../graph/state/channels.ts";
import type { Configurable } from "./invoke-config.ts";

/** Identifies a checkpoint. Pass it as the config of `getState`, `updateState` or `invoke`. */
export interface CheckpointConfig {
  readonly configurable: Configurable & { readonly thread_id: string; readonly checkpoint_ns: string };
}

/** A task that is scheduled at a checkpoint. */
export interface TaskSnapshot {
  readonly id: string;
  readonly name: string;
  readonly path: string;
  readonly interrupts: readonly OpenInterrupt[];
  /** The error of the task's last attempt, if it failed. */
  readonly error?: ErrorValue;
  /** The task's writes, if it completed before the rest of its superstep. */
  readonly result?: Readonly<Record<string, unknown>>;
  /** For a subgraph node, its state if `subgraphs` was requested, or else the config with which to read it. */
  readonly state?: StateSnapshot<ChannelSpec> | CheckpointConfig;
}

/** A thread's state at one checkpoint, as returned by `getState` and `getStateHistory`. */
export interface StateSnapshot<S extends ChannelSpec> {
  readonly values: StateOf<S>;
  /**
   * The nodes that run next. Completed ones are omitted for the latest state, but included in history and when reading
   * by checkpoint ID.
   */
  readonly next: readonly string[];
  readonly config: CheckpointConfig;
  readonly metadata: { readonly source: CheckpointSource; readonly step: number; readonly run_id: string };
  /** An ISO 8601 timestamp from the process that wrote the checkpoint. */
  readonly createdAt?: string;
  readonly parentConfig?: CheckpointConfig;
  readonly tasks: readonly TaskSnapshot[];
  readonly checkpointId: string;
  readonly parentId: string | null;
  readonly runId: string;
  readonly step: number;
  readonly source: CheckpointSource;
  readonly interrupts: readonly OpenInterrupt[];
}

export function checkpointConfig(threadId: string, ns: string, checkpointId?: string): CheckpointConfig {
  const id = checkpointId === undefined ? {} : { checkpoint_id: checkpointId };
  return { configurable: { thread_id: threadId, checkpoint_ns: ns, ...id } };
}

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
    values: visibleOutput(plan, snapshot.values) as StateOf<S>,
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

/** A thread from another graph version may schedule unknown nodes, and its state must still be readable. */
function hasAllNodes(plan: Plan, next: readonly string[]): boolean {
  return next.every((name) => plan.nodes.has(name));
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
  const ns = subgraphNamespace(location, task);
  const inner = ns !== undefined && saver ? await saver.get(threadId, ns) : undefined;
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
    ...(updates ? { result: formatTaskResult(updates) } : {}),
    ...(state ? { state } : {}),
  };
}

/** Returns the checkpoint namespace of a subgraph node, or `undefined` if the task has no checkpointed subgraph. */
function subgraphNamespace(location: Parameters<typeof callNamespace>[0], { node, index }: Task): string | undefined {
  if (!node.subgraph || node.subgraph.state === "none") return undefined;
  return node.subgraph.state === "thread"
    ? threadNamespace(location, node.name, "0")
    : callNamespace(location, node.name, index, "0");
}

export interface CheckpointSchedule {
  readonly threadId: string;
  readonly ns: string;
  readonly checkpointId: string;
  readonly step: number;
  readonly next: readonly string[];
  readonly sends: readonly string[];
}

/** Lists the scheduled tasks for a `checkpoints` stream event, before any of them has started. */
export function scheduledTaskSnapshots(
  plan: Plan,
  { threadId, ns, checkpointId, step, next, sends }: CheckpointSchedule,
): TaskSnapshot[] {
  if (!hasAllNodes(plan, [...next, ...sends])) return [];
  const location = { plan, ns, checkpointId, step: step + 1, fresh: false };
  const sendTasks = sends.map((node) => ({ node, args: undefined }));
  return planTasks(plan, { ...blankSnapshot, checkpointId, step, next, sends: sendTasks }, ns).map((task) => {
    const inner = subgraphNamespace(location, task);
    const state = inner === undefined ? {} : { state: checkpointConfig(threadId, inner) };
    return { id: task.id, name: task.node.name, path: task.path, interrupts: [], ...state };
  });
}
