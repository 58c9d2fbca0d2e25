/**
 * A hosted LangGraph.js graph keeps its own checkpoints in the companion thread, and only its code can interpret them
 * fully. So the worker also publishes each one to the run's thread: an ordinary checkpoint with the same ID, the state as
 * plain data, and the task details that this file defines.
 */
import type { EventKind } from "../../../run/events/run-event.ts";
import { langgraphDetails } from "../../../run/store/langgraph-thread-ids.ts";
import { decodeValue } from "../codec/state-codec.ts";
import type { Checkpoint, StoredCheckpoint } from "../saver.ts";
import { type CheckpointBody, type CheckpointEventData, restoreWrites, selectOutputValues } from "./checkpoint-body.ts";
import type { OpenInterrupt } from "./decode-stored-interrupts.ts";

type Values = Readonly<Record<string, unknown>>;

export interface HostedTask {
  readonly id: string;
  readonly name: string;
  /** The namespace of the task's subgraph. */
  readonly ns?: string;
  readonly interrupts: readonly OpenInterrupt[];
  readonly error?: string;
  readonly result?: unknown;
}

/** The value of the `langgraphDetails` channel. */
export interface PublishedDetails {
  readonly tasks: readonly HostedTask[];
  /** The channels of a run's result. */
  readonly output: readonly string[];
  /** Set if the run only copied an existing LangGraph checkpoint. Such a checkpoint produces no stream events. */
  readonly adopted?: true;
  /** The checkpoint that holds the run's input, if a worker of release 0.1 started the run. */
  readonly wrapperCheckpointId?: string;
}

/** How far the next superstep had come when a run stopped at the checkpoint. It is stored as a pending write. */
export interface PendingState {
  readonly tasks: readonly HostedTask[];
  readonly next: readonly string[];
  /** Channels that finished tasks have changed. With `keep`, the value follows that many items of the stored list. */
  readonly changes: readonly { readonly name: string; readonly value: unknown; readonly keep?: number }[];
}

export const pendingStateTaskId = "__state__";

export function isPublished({ versions }: Pick<Checkpoint, "versions">): boolean {
  return Object.hasOwn(versions, langgraphDetails);
}

export function readPublishedDetails(
  checkpoint: Pick<Checkpoint, "versions" | "values">,
): PublishedDetails | undefined {
  return isPublished(checkpoint) ? (decodeValue(checkpoint.values[langgraphDetails]!) as PublishedDetails) : undefined;
}

export function readPendingState({ writes }: Pick<StoredCheckpoint, "writes">): PendingState | undefined {
  const write = writes.find(({ taskId }) => taskId === pendingStateTaskId);
  return write && (decodeValue(write.data) as PendingState);
}

export function applyPendingState(values: Values, pending: PendingState | undefined): Values {
  const changed = (pending?.changes ?? []).map(({ name, value, keep }) => [
    name,
    keep === undefined ? value : (values[name] as unknown[]).slice(0, keep).concat(value),
  ]);
  return { ...values, ...Object.fromEntries(changed) };
}

/** Returns the result of a run that ended at a published checkpoint with these values. */
export function publishedOutput(values: Values, pending: PendingState | undefined): Values {
  return selectOutputValues(values[langgraphDetails] as PublishedDetails, applyPendingState(values, pending));
}

export interface PublishedEvent {
  readonly kind: EventKind;
  readonly node: string;
  readonly data: unknown;
}

/** Returns a published checkpoint's committed events. The live stream and replays both use it, so that they agree. */
export function publishedEvents(
  { checkpointId, parentId, step }: Pick<Checkpoint, "checkpointId" | "parentId" | "step">,
  { source, next, updates }: Pick<CheckpointBody, "source" | "next" | "updates">,
  { [langgraphDetails]: details, ...values }: Values,
): PublishedEvent[] {
  if ((details as PublishedDetails).adopted) return [];
  const events = (updates ?? []).map(
    (update): PublishedEvent => ({
      kind: "updates",
      node: update[0],
      data: Object.fromEntries(restoreWrites(update, values)),
    }),
  );
  // LangGraph applies the input in the superstep that follows its input checkpoint.
  if (source !== "input") events.push({ kind: "values", node: "", data: values });
  const data: CheckpointEventData = { checkpointId, parentId, step, source, next, sends: [], values };
  return [...events, { kind: "checkpoints", node: "", data }];
}
