/** The in-memory state of a graph between supersteps. `checkpoint-builder.ts` converts it to and from checkpoints. */

import { AgentmaticError } from "../../errors.ts";
import { runErrorValue } from "../../run/errors/run-error-value.ts";
import type { CheckpointBody, SendTask } from "../../storage/checkpoint/format/checkpoint-body.ts";
import type { RunFinish } from "../../storage/checkpoint/saver.ts";
import { discardIfPromise } from "../../util/discard-if-promise.ts";
import type { Plan } from "../graph/execution-plan.ts";
import type { Values } from "./apply-channel-writes.ts";

/** Snapshots are immutable: each superstep creates a new one. */
export interface Snapshot {
  /** Empty before the thread's first checkpoint. */
  readonly checkpointId: string;
  readonly step: number;
  readonly values: Values;
  /** The names of the nodes scheduled for the next superstep. */
  readonly next: readonly string[];
  /** The `Send` tasks scheduled for the next superstep, in order. */
  readonly sends: readonly SendTask[];
  /** For each join key, the source nodes that have completed since the join last fired. */
  readonly joins: Readonly<Record<string, readonly string[]>>;
  /** Nodes that run only when no other task is scheduled. */
  readonly deferred: readonly string[];
  /** Writes to channels that this graph version lacks, kept for a version that has them. */
  readonly held?: CheckpointBody["held"];
}

/** The placeholder used before a thread is loaded. */
export const blankSnapshot: Snapshot = {
  checkpointId: "",
  step: -1,
  values: {},
  next: [],
  sends: [],
  joins: {},
  deferred: [],
};

export function initialSnapshot(plan: Plan): Snapshot {
  const values: Record<string, unknown> = {};
  for (const [name, channel] of plan.channels)
    if (channel.initial) values[name] = evaluateDefault(plan, name, channel.initial);
  return { ...blankSnapshot, values };
}

function evaluateDefault(plan: Plan, name: string, initial: () => unknown): unknown {
  try {
    const value = initial();
    if (discardIfPromise(value))
      throw new AgentmaticError("InvalidGraph", "the default function returned a promise but must be synchronous");
    return value;
  } catch (thrown) {
    const message = `graph "${plan.name}": the default of channel "${name}" threw: ${AgentmaticError.from(thrown).message}`;
    throw new AgentmaticError("InvalidGraph", message, { cause: thrown, details: { channel: name } });
  }
}

/** Builds the record that finishes a run at the snapshot's checkpoint. */
export function buildRunFinish(
  runId: string,
  status: RunFinish["status"],
  { checkpointId }: Snapshot,
  error?: AgentmaticError,
): RunFinish {
  const outcome = { checkpointId: checkpointId || null, ...(error ? { error: runErrorValue(error) } : {}) };
  return { runId, status, outcome };
}

/** The ID depends only on the run and step, so that a worker which takes over writes the same ID (P10). */
export function formatCheckpointId(runId: string, step: number): string {
  return `${runId}.${step}`;
}

/** Returns the run ID that a checkpoint ID starts with. */
export function checkpointIdPrefix(checkpointId: string): string {
  return checkpointId.slice(0, checkpointId.lastIndexOf("."));
}
