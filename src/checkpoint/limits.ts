/** How big a value, and all that one commit writes, may be: the same for every saver, checked before anything is written. */
import { AgentmaticError, invalid } from "../errors.ts";
import { decodeValue, encodeValue, valueBytesMax } from "./codec.ts";
import type { Commit, EncodedValues, TaskWrites } from "./saver.ts";

/** Options of savers. They only lower the bounds: the state codec has the same ones. */
export interface SizeLimits {
  /** Bytes of a channel's value or piece, of a checkpoint's own part, or of one task's writes. 16 MiB if not given. */
  readonly maxValueBytes?: number;
  /** Bytes of all values, pieces and writes of one commit together. 64 MiB if not given. */
  readonly maxCommitBytes?: number;
}

/** What a saver around another one (encryption) may add to a value that the codec has let through. */
const wrapperBytes = 4096;
export const commitBytesMax: number = 64 * 1024 * 1024;

const most: Required<SizeLimits> = { maxValueBytes: valueBytesMax + wrapperBytes, maxCommitBytes: commitBytesMax };

/** Throws `InvalidArgument`, naming the option. */
export function sizeLimits({ maxValueBytes, maxCommitBytes }: SizeLimits): Required<SizeLimits> {
  return {
    maxValueBytes: bound("maxValueBytes", maxValueBytes, valueBytesMax) ?? most.maxValueBytes,
    maxCommitBytes: bound("maxCommitBytes", maxCommitBytes, commitBytesMax) ?? most.maxCommitBytes,
  };
}

function bound(field: string, given: number | undefined, max: number): number | undefined {
  if (given !== undefined && !(Number.isSafeInteger(given) && given >= 1 && given <= max)) {
    throw invalid(field, `must be a whole number of bytes from 1 to ${max}`);
  }
  return given;
}

type Sized = Pick<Commit, "checkpoint" | "writes">;

/**
 * `StateNotSerializable` that names what is too big (the channel, or the task), its bytes and the bound; undefined where
 * all fits. Nothing that is too big gets smaller by being tried again.
 */
export function checkSizes(commit: Sized, limits: Required<SizeLimits> = most): AgentmaticError | undefined {
  // Where all of it together is no more than one value may be, nothing needs to be looked at by itself.
  return bytesOf(commit) <= Math.min(limits.maxValueBytes, limits.maxCommitBytes)
    ? undefined
    : oversize(commit, limits);
}

function bytesOf({ checkpoint, writes }: Sized): number {
  let total = 0;
  if (checkpoint) total = checkpoint.body.length + bytesIn(checkpoint.values) + bytesIn(checkpoint.changes);
  if (writes) for (const { data } of writes) total += data.length;
  return total;
}

function bytesIn(values: EncodedValues | undefined): number {
  let total = 0;
  if (values) for (const name in values) total += values[name]!.length;
  return total;
}

function oversize(
  { checkpoint, writes = [] }: Sized,
  { maxValueBytes, maxCommitBytes }: Required<SizeLimits>,
): AgentmaticError | undefined {
  let total = 0;
  let biggest: { name: string; bytes: number; write?: TaskWrites | undefined } = { name: "", bytes: -1 };
  const add = (name: string, bytes: number, write?: TaskWrites): void => {
    total += bytes;
    if (bytes > biggest.bytes) biggest = { name, bytes, write };
  };
  if (checkpoint) {
    for (const [channel, value] of Object.entries(checkpoint.values)) add(channel, value.length);
    for (const [channel, piece] of Object.entries(checkpoint.changes ?? {})) add(channel, piece.length);
    add("", checkpoint.body.length);
  }
  for (const write of writes) add(`writes of ${write.taskId}`, write.data.length, write);
  if (biggest.bytes <= maxValueBytes && total <= maxCommitBytes) return undefined;
  const channel = biggest.write && mostOf(biggest.write);
  const path = channel ?? biggest.name;
  const what = channel === undefined ? path || "the checkpoint's own part" : `${channel}, in the ${biggest.name}`;
  if (biggest.bytes > maxValueBytes) {
    return tooBig(`${what}: takes ${biggest.bytes} bytes, more than the bound of ${maxValueBytes}`, {
      path,
      bytes: biggest.bytes,
      maxBytes: maxValueBytes,
    });
  }
  const text = `the commit: takes ${total} bytes, more than the bound of ${maxCommitBytes}; the most, ${biggest.bytes}, are of ${what}`;
  return tooBig(text, { path, bytes: total, maxBytes: maxCommitBytes });
}

/** The channel to which a finished task wrote most. Undefined where that cannot be told: its bytes may be encrypted. */
function mostOf({ kind, data }: TaskWrites): string | undefined {
  if (kind !== "done") return undefined;
  try {
    const [updates] = decodeValue(data) as [readonly (readonly [string, unknown])[]];
    const sizes = updates.map(([channel, value]) => ({ channel, bytes: encodeValue(value).length }));
    return sizes.sort((a, b) => b.bytes - a.bytes)[0]?.channel;
  } catch {
    return undefined;
  }
}

function tooBig(text: string, details: Record<string, string | number>): AgentmaticError {
  return new AgentmaticError("StateNotSerializable", text, { details });
}
