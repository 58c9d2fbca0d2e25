/**
 * Many named values in one blob, for the stores that keep a checkpoint's changed channels in one column.
 *
 * Layout: format byte 1; then for each value four bytes of name length, four of value length, the name in UTF-8, the
 * value. Lengths are unsigned and little-endian. The blob's end ends the list.
 */
import { AgentmaticError, invalid } from "../../../errors.ts";
import type { EncodedValues } from "../saver.ts";

const format = 1;
const headerBytes = 8;
/** The maximum blob size. SQLite and Postgres both have limits near 1 GB. */
export const maxPackedBytes: number = 512 * 1024 * 1024;

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Every commit repeats the same few channel names, and each call of the encoder allocates a buffer. */
const encodedNames: Map<string, Uint8Array> = new Map();
const maxEncodedNames = 1_024;

/** Throws `InvalidArgument` for a name that is not valid Unicode, or `ResourceExhausted` above `maxPackedBytes`. */
export function packValues(values: EncodedValues): Uint8Array {
  const entries = Object.entries(values).map(([name, value]) => [encodeName(name), value] as const);
  const size = entries.reduce((sum, [name, value]) => sum + headerBytes + name.length + value.length, 1);
  if (size > maxPackedBytes) {
    throw new AgentmaticError(
      "ResourceExhausted",
      `The commit's values total ${size} bytes, which exceeds the limit of ${maxPackedBytes}. Keep large data outside the state.`,
      { details: { limit: "commit-bytes" } },
    );
  }
  const packed = new Uint8Array(size);
  packed[0] = format;
  let at = 1;
  for (const [name, value] of entries) {
    writeLength(packed, at, name.length);
    writeLength(packed, at + 4, value.length);
    packed.set(name, at + headerBytes);
    packed.set(value, at + headerBytes + name.length);
    at += headerBytes + name.length + value.length;
  }
  return packed;
}

/**
 * Returns views into `packed`, not copies. Throws `DataLoss` for corrupt bytes, or `FailedPrecondition` for a newer
 * format.
 */
export function unpackValues(packed: Uint8Array): EncodedValues {
  if (packed.length === 0) throw corruptionError("is empty");
  if (packed[0] !== format) {
    if (packed[0] === 0) throw corruptionError("has the invalid format number 0");
    throw new AgentmaticError(
      "FailedPrecondition",
      `Stored channel values have format ${packed[0]}, but this version reads ${format}. Upgrade agentmatic.`,
    );
  }
  const view = new DataView(packed.buffer, packed.byteOffset, packed.byteLength);
  const entries = new Map<string, Uint8Array>();
  for (let at = 1; at < packed.length; ) {
    if (packed.length - at < headerBytes) throw corruptionError("ends inside a header");
    const nameAt = at + headerBytes;
    const valueAt = nameAt + view.getUint32(at, true);
    const end = valueAt + view.getUint32(at + 4, true);
    if (end > packed.length) throw corruptionError("ends inside a value");
    const name = decodeName(packed.subarray(nameAt, valueAt));
    if (entries.has(name)) throw corruptionError("contains a duplicate channel name");
    entries.set(name, packed.subarray(valueAt, end));
    at = end;
  }
  // Avoid property assignment, because a channel may be named `__proto__`.
  return Object.fromEntries(entries);
}

/** A `DataView` would make V8 move a small array out of its heap, which costs more than filling it. */
function writeLength(packed: Uint8Array, at: number, length: number): void {
  for (let byte = 0; byte < 4; byte++) packed[at + byte] = length >>> (8 * byte);
}

function encodeName(name: string): Uint8Array {
  const known = encodedNames.get(name);
  if (known) return known;
  if (!name.isWellFormed()) throw invalid("values", `the name ${JSON.stringify(name)} has an unpaired surrogate`);
  if (encodedNames.size >= maxEncodedNames) encodedNames.clear();
  const encoded = encoder.encode(name);
  encodedNames.set(name, encoded);
  return encoded;
}

function decodeName(bytes: Uint8Array): string {
  try {
    return decoder.decode(bytes);
  } catch (cause) {
    throw corruptionError("has a name that is not UTF-8", cause);
  }
}

function corruptionError(how: string, cause?: unknown): AgentmaticError {
  return new AgentmaticError("DataLoss", `Stored channel values are corrupt: the blob ${how}.`, { cause });
}

/** The full values and the deltas (`changes`) that one commit wrote. */
export interface ChangedValues {
  readonly values: EncodedValues;
  readonly changes: EncodedValues;
}

/**
 * Format 2 is an 8-byte header (format byte, padding, length of the first blob), then the values and the deltas as two
 * format 1 blobs.
 */
const formatWithDeltas = 2;
const none: EncodedValues = {};

/** Writes format 1 if there are no deltas, and format 2 otherwise. */
export function packChanged(values: EncodedValues, changes: EncodedValues = none): Uint8Array {
  const first = packValues(values);
  if (Object.keys(changes).length === 0) return first;
  const second = packValues(changes);
  const packed = new Uint8Array(headerBytes + first.length + second.length);
  packed[0] = formatWithDeltas;
  writeLength(packed, 4, first.length);
  packed.set(first, headerBytes);
  packed.set(second, headerBytes + first.length);
  return packed;
}

/** Reads either format. Throws the same errors as `unpackValues`. */
export function unpackChanged(packed: Uint8Array): ChangedValues {
  if (packed[0] !== formatWithDeltas) return { values: unpackValues(packed), changes: none };
  if (packed.length < headerBytes) throw corruptionError("ends inside a header");
  const middle = headerBytes + new DataView(packed.buffer, packed.byteOffset, packed.byteLength).getUint32(4, true);
  if (middle > packed.length) throw corruptionError("ends inside its values");
  return { values: unpackValues(packed.subarray(headerBytes, middle)), changes: unpackValues(packed.subarray(middle)) };
}
