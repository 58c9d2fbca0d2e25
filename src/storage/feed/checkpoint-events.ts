/** Derives the `updates`, `values` and `checkpoints` events of one commit from its stored checkpoint. */

import type { EventKind, RunEvent } from "../../run/events/run-event.ts";
import { encodeEventPayload } from "../checkpoint/codec/event-payload.ts";
import {
  type CheckpointBody,
  type CheckpointEventData,
  decodeBody,
  restoreWrites,
  type StoredUpdate,
  selectOutputValues,
  sendTargets,
} from "../checkpoint/format/checkpoint-body.ts";
import { decodeChannelValues } from "../checkpoint/format/decode-channel-values.ts";
import { isPublished, publishedEvents } from "../checkpoint/format/hosted-graph-checkpoint-copy.ts";
import type { StoredCheckpoint } from "../checkpoint/saver.ts";

interface EventSelection extends Pick<RunEvent, "runId" | "attempt"> {
  readonly kinds: readonly EventKind[];
}

export function checkpointEvents(
  { checkpoint }: StoredCheckpoint,
  { runId, attempt, kinds }: EventSelection,
): RunEvent[] {
  const { seq, epoch, checkpointId, parentId, step, ns } = checkpoint;
  const origin = { runId, attempt, epoch, seq, ns, node: "", taskId: "" };
  const events: RunEvent[] = [];
  const values = decodeChannelValues(checkpoint);
  const body = decodeBody(checkpoint);
  if (isPublished(checkpoint)) {
    const wanted = publishedEvents(checkpoint, body, values).filter(({ kind }) => kinds.includes(kind));
    return wanted.map(({ kind, node, data }) => ({ ...origin, kind, node, data: encodeEventPayload(data) }));
  }
  const { updates, source, next, sends } = body;
  if (kinds.includes("updates")) {
    for (const [node, data, cached] of updatesOf(updates, values)) {
      events.push({ ...origin, kind: "updates", node, data: encodeEventPayload(data), ...(cached && { cached }) });
    }
  }
  const wrote = updates === null || updates.some((update) => restoreWrites(update, values).length > 0);
  if (kinds.includes("values") && (source !== "loop" || wrote) && !isFunctionalInput(body)) {
    events.push({ ...origin, kind: "values", data: encodeEventPayload(selectOutputValues(body, values)) });
  }
  if (kinds.includes("checkpoints")) {
    const payload: CheckpointEventData = {
      checkpointId,
      parentId,
      step,
      source,
      next,
      sends: sendTargets(sends),
      values,
    };
    events.push({ ...origin, kind: "checkpoints", data: encodeEventPayload(payload) });
  }
  return events;
}

/** A functional entrypoint has no visible state until it returns. */
function isFunctionalInput({ source, output }: CheckpointBody): boolean {
  return source === "input" && output?.[0] === "__end__";
}

/** Returns each task's update. Unserializable updates become an error event, as in the live stream. */
function updatesOf(
  updates: readonly StoredUpdate[] | null,
  values: Readonly<Record<string, unknown>>,
): [node: string, data: unknown, cached?: true | undefined][] {
  if (updates === null) {
    const message = "An update in this superstep was not serializable and cannot be replayed.";
    return [["", { error: { code: "StateNotSerializable", message } }]];
  }
  return updates.map((update) => {
    const [node, , , all, , cached] = update;
    const writes = restoreWrites(update, values);
    return [node, all ? writes.map(([channel, value]) => ({ [channel]: value })) : Object.fromEntries(writes), cached];
  });
}
