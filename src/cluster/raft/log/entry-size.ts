import type { ConfChange, Entry, Proposal } from "../types.ts";

/** The overhead of an entry's term, index and type, counted so that size limits also apply to empty entries. */
const headerBytes = 24;
const stepBytes = 10;

/** Returns 0 for a leader's no-op entry and for leaving a joint configuration, so size limits never reject them. */
export function payloadBytes(entry: Proposal): number {
  return entry.type === "normal" ? entry.data.length : changeBytes(entry.change);
}

function changeBytes(change: ConfChange): number {
  return change.steps.length * stepBytes + (change.context?.length ?? 0);
}

export function entryBytes(entry: Entry): number {
  return headerBytes + payloadBytes(entry);
}

/**
 * Returns the entries in `[begin, end)` that fit in `maxBytes`. The first is always included, so that an oversized
 * entry still makes progress. Entries beyond the limit are not scanned.
 */
export function limitSize(entries: readonly Entry[], begin: number, end: number, maxBytes: number): readonly Entry[] {
  let bytes = 0;
  let index = begin;
  for (; index < end; index++) {
    bytes += entryBytes(entries[index] as Entry);
    if (bytes > maxBytes && index > begin) break;
  }
  return entries.slice(begin, index);
}
