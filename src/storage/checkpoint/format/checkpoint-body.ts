/**
 * The checkpoint body records the scheduled tasks and each task's writes. It is used to resume runs and replay events.
 */

import { AgentmaticError } from "../../../errors.ts";
import { decodeValue, encodeJson, toTagged } from "../codec/state-codec.ts";
import { isCheckpointBody } from "../codec/validate-checkpoint-body.ts";
import type { Checkpoint } from "../saver.ts";
import type { StoredTimeline } from "./stored-timing-spans.ts";

export interface SendTask {
  readonly node: string;
  readonly args: unknown;
  /** Overrides the node's timeouts, in milliseconds. */
  readonly timeout?: { readonly runTimeout?: number; readonly idleTimeout?: number };
}

/**
 * What created a checkpoint. `fork` is a run started from an older checkpoint, and `update` is an `updateState()` call.
 */
export type CheckpointSource = "input" | "loop" | "fork" | "update";

/**
 * One task's writes, stored without repeating values that the checkpoint already contains. `last` names the channels
 * whose checkpoint value equals the write. `folded` holds updates that went through a reducer. `all` replaces both, in
 * write order, if the task wrote a channel more than once. `items` references updates by their `[start, end)` range in
 * the channel's list; `[start]` alone means a single item that was not wrapped in an array. `cached` means that an
 * earlier run has already streamed the update.
 */
export type StoredUpdate = readonly [
  node: string,
  last: readonly string[],
  folded: Readonly<Record<string, unknown>>,
  all?: readonly (readonly [channel: string, value: unknown])[] | null,
  items?: Readonly<Record<string, readonly [start: number, end?: number]>>,
  cached?: true,
];

/** Reconstructs a task's writes from its checkpoint's values. Throws `DataLoss` if the two are inconsistent. */
export function restoreWrites(
  [, last, folded, all, items = {}]: StoredUpdate,
  values: Readonly<Record<string, unknown>>,
): readonly (readonly [channel: string, value: unknown])[] {
  if (all) return all;
  const listed = Object.entries(items).map(([channel, [start, end]]) => {
    const list = values[channel];
    if (!Array.isArray(list))
      throw new AgentmaticError(
        "DataLoss",
        `Corrupt checkpoint: an update references list items of channel ${channel}, which is not a list.`,
      );
    return [channel, end === undefined ? list[start] : list.slice(start, end)] as const;
  });
  return [...last.map((channel) => [channel, values[channel]] as const), ...Object.entries(folded), ...listed];
}

/**
 * Records a subgraph invocation, so that a retry of the parent task can resume it. `inputStep` is the step that received its input.
 * Positional replay restarted a finished subgraph in a retry. Only then is `originalInputStep` an earlier step, and are the parent
 * task's failure counts not 0.
 */
export type StoredCall = readonly [
  graph: string,
  failureCount: number | string,
  inputStep: number,
  originalInputStep: number,
  failureCountAtStart?: number | string,
];

/** The hash of a subgraph's or child's input, and the attempt that passed it. */
export type StoredCallInput = readonly [argumentHash: string, ...retryCounts: number[]];

/** How many of its parent's calls each child log held. */
export type ChildCallCounts = readonly (readonly [parentRunId: string, count: number])[];

/** Begins the task ID of a pending write that holds a receipt instead of a result. */
export const receiptPrefix = "__receipt__";

/** See src/engine/journal/thread-receipts.ts. */
export interface StoredReceipts {
  readonly childCalls?: ChildCallCounts | undefined;
}

/** The random seed and start time of a workflow's body in one round. */
export interface BodyStart {
  /** The seed determines the body's random values, so it must be protected like the thread's state. */
  readonly seed: string;
  /** When the round's checkpoint was created, in epoch milliseconds. */
  readonly atMs: number;
  /** Set from release 0.9 on. Without it, the body reads real values after plain I/O. */
  readonly rules?: 2;
}

export interface CheckpointBody {
  readonly source: CheckpointSource;
  /** The node that a state update wrote as. Copies and forks keep the last writer of their source. */
  readonly asNode?: string | undefined;
  /** Version of the graph that wrote it; absent in checkpoints of the first format. */
  readonly version?: string;
  /** The name of the graph that wrote it. Absent in the checkpoints of releases up to 0.6, which also lack `unset`. */
  readonly graph?: string | undefined;
  /** The writer's channels that have no stored value. */
  readonly unset?: readonly string[] | undefined;
  /** The output channels, if only some channels are returned to callers. A functional graph has exactly one. */
  readonly output?: readonly string[];
  /** Channels that the writer did not know and carried over unchanged. Always comes with an `output` that omits them. */
  readonly preserved?: readonly string[] | undefined;
  /** For versions that the thread has left, the channels that nothing has written since. They need no migration back. */
  readonly migrated?: readonly (readonly [version: string, channels: readonly string[]])[] | undefined;
  /** Writes of finished tasks to channels that the writer did not know, and therefore could not apply. */
  readonly held?: readonly (readonly [channel: string, value: unknown])[] | undefined;
  /** The number of supersteps that the run has executed so far. */
  readonly taken: number;
  /** The number that earlier runs executed since the last input. Absent in the run that took it. Release 0.3 omits 0 too. */
  readonly takenBefore?: number | undefined;
  /** The attempt with which the run had last been woken. `taken` counts from that wake-up. Absent before the first. */
  readonly wakeUp?: number | undefined;
  /** The ID of the run's latest resume, which the LangGraph API shows as the checkpoint's run. Absent before the first. */
  readonly resumeId?: string | undefined;
  /** Set if a breakpoint has paused the run here although no task is scheduled. Absent before release 0.9. */
  readonly isPausedAtEnd?: true | undefined;
  readonly next: readonly string[];
  readonly sends: readonly SendTask[];
  readonly joins: Readonly<Record<string, readonly string[]>>;
  /** Deferred nodes, which run once no other task is scheduled. */
  readonly deferred?: readonly string[];
  /** The calling task, for a subgraph that shares one checkpoint history across invocations. */
  readonly caller?: string;
  /** Set only in subgraph checkpoints. */
  readonly call?: StoredCall;
  /** Set if the subgraph was called without an `id`. Absent before release 0.7. */
  readonly callInput?: StoredCallInput | undefined;
  /** Absent if positional replay wrote it, as releases up to 0.6 did by default. `masked` is named replay with masked slots. */
  readonly replay?: "named" | "masked" | undefined;
  /** Set in root checkpoints from release 0.8 on, unless the step is derived from that of an earlier release. */
  readonly replayRules?: 2 | undefined;
  /** Set if a workflow's body is scheduled. Absent before release 0.8. */
  readonly bodyStart?: BodyStart | undefined;
  /** Set only in root checkpoints, in a store that can fail over. Absent before release 0.4. */
  readonly receipts?: StoredReceipts | undefined;
  /** The creation time in epoch milliseconds, for display only. */
  readonly atMs?: number;
  /** The timing of the work since the previous commit, for display only. */
  readonly timeline?: StoredTimeline | undefined;
  /** Null if the updates are too large, or if one is not serializable, such as a function passed to a reducer. */
  readonly updates: readonly StoredUpdate[] | null;
}

/** The payload of a checkpoint stream event. The subscriber converts it to the public shape. */
export interface CheckpointEventData {
  readonly checkpointId: string;
  readonly parentId: string | null;
  readonly step: number;
  readonly source: CheckpointSource;
  /** The scheduled nodes. `sends` lists the target nodes of `Send` tasks, in order. */
  readonly next: readonly string[];
  readonly sends: readonly string[];
  readonly values: Readonly<Record<string, unknown>>;
}

/** Restricts the state to the graph's output channels. */
export function selectOutputValues(
  { output }: Pick<CheckpointBody, "output">,
  values: Readonly<Record<string, unknown>>,
): Readonly<Record<string, unknown>> {
  if (!output) return values;
  return Object.fromEntries(output.filter((name) => Object.hasOwn(values, name)).map((name) => [name, values[name]]));
}

export function sendTargets(sends: readonly SendTask[]): readonly string[] {
  return sends.map(({ node }) => node);
}

/** Throws `StateNotSerializable` if the arguments of a `Send` cannot be stored. */
export function encodeBody(body: CheckpointBody): Uint8Array {
  // Only `sends`, `held` and `updates` contain user values, which need the codec's tags.
  const sends = toTagged(body.sends, "next.sends");
  const held = body.held && toTagged(body.held, "held");
  const encodeWith = (updates: unknown) => encodeJson(JSON.stringify({ ...body, sends, held, updates }), "next");
  try {
    return encodeWith(toTagged(body.updates, "updates"));
  } catch {
    // A reducer may accept updates that are too large to store, or are functions. That must not fail the checkpoint.
    return encodeWith(null);
  }
}

/** Throws `DataLoss` if the body is malformed. */
export function decodeBody(checkpoint: Pick<Checkpoint, "body" | "checkpointId">): CheckpointBody {
  const body = decodeValue(checkpoint.body);
  if (isCheckpointBody(body)) return body as CheckpointBody;
  throw new AgentmaticError(
    "DataLoss",
    `Checkpoint ${checkpoint.checkpointId} is corrupt: its body has an invalid structure.`,
  );
}
