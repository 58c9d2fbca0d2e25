/**
 * Packs a JSON header and several serialized LangGraph values into one blob.
 *
 * Layout: the bytes "LG", a format byte, the header length (four bytes, little-endian), the JSON header, then the
 * values in order. The header holds their types and lengths.
 */
import { AgentmaticError } from "../../../errors.ts";
import { isObject } from "../../../run/request/field-validators.ts";

/** The result of `SerializerProtocol.dumpsTyped`. */
export type SerializedValue = readonly [type: string, data: Uint8Array];

export interface Envelope<Head> {
  readonly head: Head;
  readonly values: readonly SerializedValue[];
}

interface Header {
  readonly head: object;
  readonly types: readonly string[];
  readonly lengths: readonly number[];
}

export const formatNumber = 1;
const magicBytes: readonly number[] = [0x4c, 0x47, formatNumber];
const prefixBytes = 7;

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function packEnvelope(head: object, values: readonly SerializedValue[]): Uint8Array {
  const types = values.map(([type]) => type);
  const lengths = values.map(([, data]) => data.length);
  const header = encoder.encode(JSON.stringify({ head, types, lengths } satisfies Header));
  const packed = new Uint8Array(prefixBytes + header.length + lengths.reduce((sum, length) => sum + length, 0));
  packed.set(magicBytes);
  new DataView(packed.buffer).setUint32(3, header.length, true);
  packed.set(header, prefixBytes);
  let offset = prefixBytes + header.length;
  for (const [, data] of values) {
    packed.set(data, offset);
    offset += data.length;
  }
  return packed;
}

/** Returns true for an envelope of any format version. */
export function isEnvelope(bytes: Uint8Array): boolean {
  return bytes.length >= prefixBytes && bytes[0] === magicBytes[0] && bytes[1] === magicBytes[1];
}

/** @throws `DataLoss` if the bytes are not a valid envelope, or `FailedPrecondition` if they use a newer format. */
export function unpackEnvelope<Head>(bytes: Uint8Array, what: string): Envelope<Head> {
  if (!isEnvelope(bytes)) throw corruptDataError(what);
  if (bytes[2] !== formatNumber) {
    const text = `Cannot read ${what}: it has format ${bytes[2]}, but this version reads format ${formatNumber}. Upgrade agentmatic.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
  const length = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength).getUint32(3, true);
  let offset = prefixBytes + length;
  const { head, types, lengths } = readHeader(bytes.subarray(prefixBytes, offset), what);
  const values = types.map((type, index): SerializedValue => {
    const from = offset;
    offset += lengths[index]!;
    if (offset > bytes.length) throw corruptDataError(what);
    return [type, bytes.subarray(from, offset)];
  });
  return { head: head as Head, values };
}

function readHeader(bytes: Uint8Array, what: string): Header {
  try {
    const header = JSON.parse(decoder.decode(bytes)) as Header;
    if (isHeader(header)) return header;
  } catch (cause) {
    throw corruptDataError(what, cause);
  }
  throw corruptDataError(what);
}

function isHeader({ head, types, lengths }: Header): boolean {
  if (!isObject(head) || !Array.isArray(types) || !Array.isArray(lengths) || types.length !== lengths.length)
    return false;
  return (
    types.every((type) => typeof type === "string") &&
    lengths.every((length) => Number.isSafeInteger(length) && length >= 0)
  );
}

export function corruptDataError(what: string, cause?: unknown): AgentmaticError {
  return new AgentmaticError(
    "DataLoss",
    `Cannot read ${what}: the stored bytes are corrupt or were not written by AgentmaticSaver.`,
    { cause },
  );
}
