/** Creates and reads `retract` and `gap` events. */

import {
  type EventKind,
  isNotice,
  type NoticeKind,
  provisionalKinds,
  type RunEvent,
} from "../../run/events/run-event.ts";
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

/** Readers count a run's attempts from its latest wake-up, which began with `firstAttempt`. */
export function renumberAttempt(event: RunEvent, firstAttempt: number): RunEvent {
  const attempt = Math.max(1, event.attempt - firstAttempt + 1);
  if (!isNotice(event.kind)) return { ...event, attempt };
  return { ...event, attempt, data: encodeValue({ ...(decodeValue(event.data) as NoticeData), attempt }) };
}

/** Whether a reader of `wanted` has missed anything in a gap. */
export function gapAffects(gap: RunEvent, wanted: readonly EventKind[]): boolean {
  const { kinds = provisionalKinds } = decodeValue(gap.data) as NoticeData;
  return kinds.some((kind) => wanted.includes(kind));
}
