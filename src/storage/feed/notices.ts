/** Creates and reads `retract` and `gap` events. */

import { type EventKind, type NoticeKind, provisionalKinds, type RunEvent } from "../../run/events/run-event.ts";
import { decodeValue, encodeValue } from "../checkpoint/codec/state-codec.ts";

export interface NoticeData {
  readonly attempt: number;
  /** In a `retract`, the last commit that was not lost. */
  readonly after?: number;
  /** In a `gap`, the kinds of the missing events. Default: all provisional kinds. */
  readonly kinds?: readonly EventKind[];
}

export function createNotice(kind: NoticeKind, runId: string, epoch: number, data: NoticeData): RunEvent {
  return { runId, kind, epoch, attempt: data.attempt, seq: 0, ns: "", node: "", taskId: "", data: encodeValue(data) };
}

/** Whether a reader of `wanted` has missed anything in a gap. */
export function gapAffects(gap: RunEvent, wanted: readonly EventKind[]): boolean {
  const { kinds = provisionalKinds } = decodeValue(gap.data) as NoticeData;
  return kinds.some((kind) => wanted.includes(kind));
}
