/**
 * The binary format of stored objects: a JSON document followed by binary blobs.
 *
 * Layout: "AM", a letter for the kind, a format byte, the length-prefixed UTF-8 JSON, and length-prefixed blobs up to
 * the end of the object. Lengths are unsigned 32-bit little-endian integers.
 */
import { AgentmaticError } from "../../../src/errors.ts";

export type ObjectKind = "head" | "page" | "node" | "run" | "data" | "document" | "mail";

export interface Content {
  readonly json: unknown;
  readonly blobs: readonly Uint8Array[];
}

const letters: Readonly<Record<ObjectKind, string>> = {
  head: "H",
  page: "P",
  node: "N",
  run: "R",
  data: "D",
  document: "O",
  mail: "M",
};
const format = 1;
const headerBytes = 8;
const lengthBytes = 4;

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function pack(kind: ObjectKind, json: unknown, blobs: readonly Uint8Array[] = []): Uint8Array {
  const text = encoder.encode(JSON.stringify(json));
  const size = blobs.reduce((sum, blob) => sum + lengthBytes + blob.length, headerBytes + text.length);
  const packed = new Uint8Array(size);
  const view = new DataView(packed.buffer);
  packed.set(encoder.encode(`AM${letters[kind]}`));
  packed[3] = format;
  view.setUint32(4, text.length, true);
  packed.set(text, headerBytes);
  let at = headerBytes + text.length;
  for (const blob of blobs) {
    view.setUint32(at, blob.length, true);
    packed.set(blob, at + lengthBytes);
    at += lengthBytes + blob.length;
  }
  return packed;
}

/**
 * Decodes an object; the blobs are views into `packed`. Throws `DataLoss` for corrupt input and `FailedPrecondition`
 * for a newer format.
 */
export function unpack(kind: ObjectKind, packed: Uint8Array, key: string): Content {
  if (packed.length < headerBytes || packed[0] !== 0x41 || packed[1] !== 0x4d)
    throw corruptObjectError(key, "no-header", "has no header");
  if (packed[2] !== letters[kind].charCodeAt(0)) throw corruptObjectError(key, "wrong-kind", `is not a ${kind} object`);
  if (packed[3] !== format) {
    const text = `S3: object ${key} has format ${packed[3]}, but this version supports ${format}. Upgrade agentmatic.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
  const view = new DataView(packed.buffer, packed.byteOffset, packed.byteLength);
  const jsonEnd = headerBytes + view.getUint32(4, true);
  if (jsonEnd > packed.length) throw corruptObjectError(key, "truncated", "is truncated in its JSON section");
  const blobs: Uint8Array[] = [];
  for (let at = jsonEnd; at < packed.length; ) {
    const start = at + lengthBytes;
    const end = start > packed.length ? start : start + view.getUint32(at, true);
    if (end > packed.length) throw corruptObjectError(key, "truncated", "is truncated in a blob");
    blobs.push(packed.subarray(start, end));
    at = end;
  }
  return { json: parse(packed.subarray(headerBytes, jsonEnd), key), blobs };
}

/** Decodes the JSON from the first bytes of an object. Returns undefined if they do not hold all of it. */
export function unpackJson(kind: ObjectKind, start: Uint8Array, key: string): unknown {
  if (start.length < headerBytes) return undefined;
  const jsonEnd = headerBytes + new DataView(start.buffer, start.byteOffset).getUint32(4, true);
  return jsonEnd > start.length ? undefined : unpack(kind, start.subarray(0, jsonEnd), key).json;
}

function parse(text: Uint8Array, key: string): unknown {
  try {
    return JSON.parse(decoder.decode(text));
  } catch (cause) {
    throw corruptObjectError(key, "invalid-json", "contains invalid JSON", cause);
  }
}

export function corruptObjectError(key: string, reason: string, problem: string, cause?: unknown): AgentmaticError {
  return new AgentmaticError("DataLoss", `S3: object ${key} is corrupt: it ${problem}.`, {
    cause,
    details: { reason },
  });
}
