/** What `ctx.progress` sends as a `custom` event. */
import { readProperty } from "../../util/read-property.ts";

/** The largest encoded value of `ctx.progress`. */
export const maxProgressBytes = 262_144;

export const progressEventType = "agentmatic:progress";

export interface ProgressReport {
  readonly value: unknown;
  /** The thread's epoch, and the report's number within it. Orders the reports from the stream and from the store. */
  readonly position: readonly [epoch: number, index: number];
}

export function isProgressEvent(data: unknown): data is ProgressReport {
  return readProperty(data, "type") === progressEventType && Array.isArray(readProperty(data, "position"));
}

/** Compares two pairs of numbers, by their first numbers and then by their second. */
export function isAfter([a, b]: readonly [number, number], other: readonly [number, number] | undefined): boolean {
  return !other || (a === other[0] ? b > other[1] : a > other[0]);
}
