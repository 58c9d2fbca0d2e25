/** Stores a response's segments among a turn's values. A segment that is too large for one value, event or frame is split. */
import { minFileChars } from "../../../../storage/turn-files/file-references.ts";
import { fitsInState } from "../../durable/stored-values.ts";
import { continuedKey, type Segment, splitEvents } from "./turn-protocol.ts";

/** A segment that has been split holds only the number of its slices. With `continuesLong`, its `continued` is under `continuedKey`. */
type StoredSegment = Segment & { readonly slices?: number; readonly continuesLong?: true };
type ReadValue = (key: string) => unknown;

/** Even at three bytes for each character, this fits in one value. */
export const maxSliceChars = 4_000_000;

export function segmentKey(index: number): string {
  return `segment-${index}`;
}

/** Returns the keys and values to store together. */
export function toSegmentValues(key: string, segment: Segment): [key: string, value: unknown][] {
  if (continuesLongMessage(segment)) {
    const values = toSegmentValues(key, { data: segment.data });
    const stored = { ...(values.pop()![1] as StoredSegment), continuesLong: true };
    return [[continuedKey, splitEvents(segment.continued!)], ...values, [key, stored]];
  }
  const slices = splitSegment(segment);
  if (slices.length === 1) return [[key, segment]];
  const values = slices.map((slice, index): [string, Segment] => [`${key}.${index}`, slice]);
  return [...values, [key, { data: "", slices: slices.length }]];
}

export function continuesLongMessage({ continued = "" }: Segment): boolean {
  return continued.length >= minFileChars;
}

/** Returns the finished segments. */
export function readSegments(read: ReadValue): Segment[] {
  const segments: Segment[] = [];
  for (let next = readSegment(read, segmentKey(0)); next; next = readSegment(read, segmentKey(segments.length)))
    segments.push(next);
  return segments;
}

export function readSegment(read: ReadValue, key: string): Segment | undefined {
  const stored = read(key) as StoredSegment | undefined;
  if (!stored?.slices && !stored?.continuesLong) return stored;
  const slices = stored.slices
    ? Array.from({ length: stored.slices }, (_, index) => read(`${key}.${index}`) as Segment)
    : [stored];
  const events = stored.continuesLong ? (read(continuedKey) as string[]) : slices.map((slice) => slice.continued ?? "");
  return { data: slices.map(({ data }) => data).join(""), continued: events.join("") || undefined };
}

/** Returns the slices of `continued`, and then those of the data, which hold whole events. */
export function splitSegment(segment: Segment): Segment[] {
  const { data, continued = "" } = segment;
  if (typeof data !== "string" || sizeOf(segment) <= maxSliceChars || fitsInState(segment)) return [segment];
  const slices: Segment[] = [];
  for (let start = 0; start < continued.length; start += maxSliceChars)
    slices.push({ data: "", continued: continued.slice(start, start + maxSliceChars) });
  let text = "";
  for (const event of splitEvents(data)) {
    if (text !== "" && text.length + event.length > maxSliceChars) {
      slices.push({ data: text });
      text = "";
    }
    text += event;
  }
  return [...slices, { data: text }];
}

export function sizeOf({ data, continued = "" }: Segment): number {
  return data.length + continued.length;
}
