/**
 * Stores a long, slowly changing list as a full value plus deltas. A delta is a list of splices, so it can be applied
 * without the reducer, and consecutive deltas merge by concatenation.
 */
import { AgentmaticError } from "../../../errors.ts";
import { decodeMemoized } from "../codec/memoized-decode.ts";
import { encodeValue } from "../codec/state-codec.ts";

/** Replaces `removed` items at index `start` with `added`. */
export type Splice = readonly [start: number, removed: number, added: readonly unknown[]];

/**
 * Returns the splice that turns `before` into `after`, or undefined if most items changed. Items are compared by
 * identity; those in `touched` may have been mutated and count as changed.
 */
export function spliceBetween(
  before: readonly unknown[],
  after: readonly unknown[],
  touched: ReadonlySet<unknown>,
): Splice | undefined {
  const shorter = Math.min(before.length, after.length);
  let start = 0;
  while (start < shorter && Object.is(before[start], after[start])) start++;
  if (touched.size > 0) start = firstTouchedIndex(touched, after, start);
  let same = 0;
  const { length } = after;
  while (same < shorter - start && Object.is(before[before.length - 1 - same], after[length - 1 - same])) same++;
  if (touched.size > 0) same = length - 1 - lastTouchedIndex(touched, after, length - 1 - same);
  return createSplice(after, start, before.length - start - same, after.length - start - same);
}

function createSplice(after: readonly unknown[], start: number, removed: number, added: number): Splice | undefined {
  // If more than half is new, the full value is about as large and faster to read.
  return added * 2 > after.length ? undefined : [start, removed, after.slice(start, start + added)];
}

/** Returns the index of the first touched item before `end`, or `end`. */
function firstTouchedIndex(touched: ReadonlySet<unknown>, list: readonly unknown[], end: number): number {
  for (let index = 0; index < end; index++) if (touched.has(list[index])) return index;
  return end;
}

/** Returns the index of the last touched item after `start`, or `start`. */
function lastTouchedIndex(touched: ReadonlySet<unknown>, list: readonly unknown[], start: number): number {
  for (let index = list.length - 1; index > start; index--) if (touched.has(list[index])) return index;
  return start;
}

/** A safe number of spread arguments. JavaScript engines have undocumented limits. */
const maxSpreadArguments = 1_024;

/** Modifies the list in place. */
export function applySplice(list: unknown[], [start, removed, added]: Splice): void {
  if (start < list.length && added.length <= maxSpreadArguments) {
    list.splice(start, removed, ...added);
    return;
  }
  const after = list.splice(start).slice(removed);
  for (const item of added) list.push(item);
  for (const item of after) list.push(item);
}

/** Merges each splice into the previous one if it only appends to it. */
export function mergeSplices(splices: readonly Splice[]): Splice[] {
  const all: Splice[] = [];
  for (const next of splices) {
    const last = all.at(-1);
    if (last && next[1] === 0 && next[0] === last[0] + last[2].length) {
      all[all.length - 1] = [last[0], last[1], [...last[2], ...next[2]]];
    } else all.push(next);
  }
  return all;
}

/** Throws `StateNotSerializable` if an added item cannot be stored. */
export function encodeListDelta(splices: readonly Splice[], path: string): Uint8Array {
  return encodeValue(splices, path);
}

/** Throws `DataLoss` if the delta is malformed. */
export function decodeListDelta(bytes: Uint8Array): readonly Splice[] {
  const splices = decodeMemoized(bytes);
  if (Array.isArray(splices) && splices.every(isSplice)) return splices as Splice[];
  throw new AgentmaticError("DataLoss", "A stored list delta is corrupt: expected an array of splices.");
}

/** Applies deltas to a copy of a channel's full value. Throws `DataLoss` if they do not match it. */
export function applyListDeltas(full: unknown, deltas: readonly (readonly Splice[])[]): unknown {
  if (deltas.length === 0) return full;
  if (!Array.isArray(full))
    throw new AgentmaticError(
      "DataLoss",
      "Corrupt checkpoint: a channel has list deltas, but its base value is not a list.",
    );
  const list: unknown[] = [...(full as unknown[])];
  for (const delta of deltas) {
    for (const splice of delta) {
      const [start, removed] = splice;
      if (start + removed > list.length)
        throw new AgentmaticError("DataLoss", "A stored list delta is corrupt: it extends past the end of the list.");
      applySplice(list, splice);
    }
  }
  return list;
}

function isSplice(value: unknown): boolean {
  if (!Array.isArray(value) || value.length !== 3 || !Array.isArray(value[2])) return false;
  return Number.isSafeInteger(value[0]) && value[0] >= 0 && Number.isSafeInteger(value[1]) && value[1] >= 0;
}
