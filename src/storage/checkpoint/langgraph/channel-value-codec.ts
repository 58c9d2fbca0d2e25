/** Encodes channel values, and decides when to store a delta instead of the full value. */

import { AgentmaticError } from "../../../errors.ts";
import { applyByteDeltas, createByteDelta, isOpaqueValue, opaqueMarker } from "../../../util/byte-deltas.ts";
import { piecesMax } from "../saver.ts";
import type { SerializedValue } from "./multi-value-envelope.ts";

const format = 1;
const headerBytes = 3;
/** A delta saves no space for values smaller than this. */
const minBytesForDelta = 256;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Layout: the byte-delta marker, a format byte, the length of the type name (one byte), the type name, the value. */
export function packValue([type, data]: SerializedValue): Uint8Array {
  const name = encoder.encode(type);
  if (name.length > 255)
    throw new AgentmaticError(
      "StateNotSerializable",
      `serde: the type name from dumpsTyped() has ${name.length} bytes; the limit is 255`,
    );
  const packed = new Uint8Array(headerBytes + name.length + data.length);
  packed.set([opaqueMarker, format, name.length]);
  packed.set(name, headerBytes);
  packed.set(data, headerBytes + name.length);
  return packed;
}

/** @throws `DataLoss` if the bytes are corrupt, or `FailedPrecondition` if they use a newer format. */
export function unpackValue(packed: Uint8Array, channel: string): SerializedValue {
  const from = headerBytes + (packed[2] ?? 0);
  if (!isOpaqueValue(packed) || packed.length < from) {
    throw new AgentmaticError(
      "DataLoss",
      `Cannot read channel ${channel}: the stored bytes are not a valid LangGraph.js value.`,
    );
  }
  if (packed[1] !== format) {
    const text = `Cannot read channel ${channel}: it has format ${packed[1]}, but this version reads format ${format}. Upgrade agentmatic.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
  return [decoder.decode(packed.subarray(headerBytes, from)), packed.subarray(from)];
}

/** A channel's value at one checkpoint, and the commits that store it. */
export interface StoredChannel {
  readonly packed: Uint8Array;
  /** The commit number of the last full value, whose size is `fullBytes`. */
  readonly version: number;
  readonly fullBytes: number;
  /** The commit numbers of the deltas on top of the full value. Their total size is `deltaBytes`. */
  readonly deltas: readonly number[];
  readonly deltaBytes: number;
}

export function rebuildChannel(
  channel: string,
  version: number,
  full: Uint8Array,
  deltas: readonly number[],
  changes: readonly Uint8Array[],
): StoredChannel {
  const deltaBytes = changes.reduce((sum, { length }) => sum + length, 0);
  return { packed: applyByteDeltas(full, changes, channel), version, fullBytes: full.length, deltas, deltaBytes };
}

/**
 * Returns the delta from the previous value to `packed`, or undefined if the full value should be written. The deltas
 * may total at most the size of their base value, which keeps the storage of a growing list near twice its size.
 */
export function computeDelta(before: StoredChannel, packed: Uint8Array): Uint8Array | undefined {
  if (packed.length < minBytesForDelta || before.deltas.length >= piecesMax) return undefined;
  const delta = createByteDelta(before.packed, packed);
  const small = delta.length * 2 <= packed.length && before.deltaBytes + delta.length <= before.fullBytes;
  return small ? delta : undefined;
}
