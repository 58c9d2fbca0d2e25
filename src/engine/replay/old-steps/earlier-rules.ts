/**
 * Tells whether a release before 0.8 began a step, which then keeps that release's replay rules. Releases 0.7 and 0.8 stored a marker with
 * each root step: a pending write in the form of a taken patch.
 */
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { type CheckpointBody, receiptPrefix } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import type { TaskWrites } from "../../../storage/checkpoint/saver.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";

interface StoredMarker {
  readonly result: { readonly isFromEarlierRelease?: true };
}

const markerOf07 = `${receiptPrefix}agentmatic-0.7`;
const markerOf08 = `${receiptPrefix}agentmatic-0.8`;

export function isReleaseMarker({ taskId }: TaskWrites): boolean {
  return taskId === markerOf07 || taskId === markerOf08;
}

/**
 * Whether a release before 0.8 began the step after this root checkpoint. Markers take precedence over the body: release 0.7 may have
 * begun the step after a state update of release 0.8, or have copied a step of that release.
 */
export function isStepFromEarlierRelease({ replayRules }: CheckpointBody, writes: readonly TaskWrites[]): boolean {
  const marker = writes.find(({ taskId }) => taskId === markerOf08);
  if (marker) return (decodeValue(marker.data) as StoredMarker).result.isFromEarlierRelease === true;
  return replayRules === undefined || writes.some(isReleaseMarker);
}

/** Whether the attempt follows the rules of release 0.7. The root graph's step decides for all inside it, also for subgraphs that start later. */
export function isFromEarlierRelease({ outermost }: TaskAttempt): boolean {
  return outermost.options.location.isFromEarlierRelease === true;
}
