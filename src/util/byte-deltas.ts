/**
 * Deltas between serialized values: objects in the state codec, and opaque values that another library serialized. A
 * delta stores the lengths of the unchanged prefix and suffix and the bytes between them, so a growing value costs only
 * what was added. Opaque values and all these deltas start with a marker byte that the state codec never writes first.
 */
import { AgentmaticError } from "../errors.ts";

/** The ASCII letter "L". */
export const opaqueMarker = 0x4c;
const headerBytes = 9;

/** Whether the value is opaque and therefore uses byte deltas. */
export function isOpaqueValue(value: Uint8Array): boolean {
  return value[0] === opaqueMarker;
}

/** Whether a channel's deltas are byte deltas. They are never mixed with list deltas. */
export function areByteDeltas(deltas: readonly Uint8Array[]): boolean {
  return deltas[0]?.[0] === opaqueMarker;
}

/** Layout: the marker, the prefix length and suffix length (uint32, little-endian), then the new bytes. */
export function createByteDelta(before: Uint8Array, after: Uint8Array): Uint8Array {
  const shorter = Math.min(before.length, after.length);
  let prefix = 0;
  while (prefix < shorter && before[prefix] === after[prefix]) prefix++;
  let suffix = 0;
  while (suffix < shorter - prefix && before[before.length - 1 - suffix] === after[after.length - 1 - suffix]) suffix++;
  const delta = new Uint8Array(headerBytes + after.length - prefix - suffix);
  const view = new DataView(delta.buffer);
  delta[0] = opaqueMarker;
  view.setUint32(1, prefix, true);
  view.setUint32(5, suffix, true);
  delta.set(after.subarray(prefix, after.length - suffix), headerBytes);
  return delta;
}

/** Throws `DataLoss` if a delta does not match the value it is applied to. */
export function applyByteDeltas(full: Uint8Array, deltas: readonly Uint8Array[], channel: string): Uint8Array {
  if (deltas.length === 0) return full;
  // Editing one buffer in place avoids copying the whole value for each delta.
  const buffer = new Uint8Array(deltas.reduce((sum, delta) => sum + delta.length, full.length));
  buffer.set(full);
  let { length } = full;
  for (const delta of deltas) {
    if (delta.length < headerBytes || delta[0] !== opaqueMarker) throw corruptionError(channel);
    const view = new DataView(delta.buffer, delta.byteOffset, delta.byteLength);
    const prefix = view.getUint32(1, true);
    const suffix = view.getUint32(5, true);
    if (prefix + suffix > length) throw corruptionError(channel);
    const added = delta.subarray(headerBytes);
    buffer.copyWithin(prefix + added.length, length - suffix, length);
    buffer.set(added, prefix);
    length = prefix + added.length + suffix;
  }
  return buffer.slice(0, length);
}

function corruptionError(channel: string): AgentmaticError {
  return new AgentmaticError(
    "DataLoss",
    `Channel ${channel} is corrupt: a stored delta does not match its base value.`,
  );
}
