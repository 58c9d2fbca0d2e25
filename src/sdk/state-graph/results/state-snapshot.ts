/** Describes the state snapshots of `getState` and of stream events. They include the fields that LangGraph.js has. */

import type { Plan } from "../../../engine/graph/execution-plan.ts";
import type { ChannelSpec, StateOf } from "../../../engine/graph/state/channels.ts";
import { firstSubgraphSlot } from "../../../engine/records/calls/slot.ts";
import { blankSnapshot } from "../../../engine/state/in-memory-snapshot.ts";
import { callNamespace, threadNamespace } from "../../../engine/state/namespaces.ts";
import { planTasks, type Task } from "../../../engine/state/plan-superstep-tasks.ts";
import type { ErrorValue } from "../../../errors.ts";
import type { CheckpointSource } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import type { OpenInterrupt } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { Configurable } from "../config/invoke-config.ts";

/** Identifies a checkpoint. Pass it as the config of `getState`, `updateState` or `invoke`. */
export interface CheckpointConfig {
  /** Identifies the thread and the checkpoint. */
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

/** A thread from another graph version may schedule unknown nodes, and its state must still be readable. */
export function hasAllNodes(plan: Plan, next: readonly string[]): boolean {
  return next.every((name) => plan.nodes.has(name));
}

/** Returns the checkpoint namespace of a subgraph node, or `undefined` if the task has no checkpointed subgraph. */
export function subgraphNamespace(
  location: Parameters<typeof callNamespace>[0] & { readonly plan: Plan },
  { node, index }: Task,
  isOldStep = false,
): string | undefined {
  if (!node.subgraph || node.subgraph.state === "none") return undefined;
  const { called, plan, state } = node.subgraph;
  // Positional replay numbered the calls of a node.
  const slot = called && !isOldStep ? firstSubgraphSlot(plan.name) : "0";
  return state === "thread"
    ? threadNamespace(location, node.name, slot)
    : callNamespace(location, node.name, index, slot);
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
