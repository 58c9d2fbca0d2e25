/** Checks that a turn's input is data, and that it is small enough. */
import { AgentmaticError, invalid } from "../../../../errors.ts";
import { decodeValue, encodeValue, maxEncodedValueBytes } from "../../../../storage/checkpoint/codec/state-codec.ts";

interface Part {
  readonly path: string;
  readonly size: number;
}

const mebibyte = 1024 * 1024;
/** Applies before the long strings are stored as files. */
const maxInputBytes = 256 * mebibyte;

/** Returns a copy, so that the route's later changes do not reach the turn. */
export function copyInput(input: unknown): unknown {
  if (input === null) throw invalid("input", "must not be null, which would continue the thread; pass {} instead");
  const bytes = encodeData(input, "input");
  if (bytes.length > maxInputBytes)
    throw tooLarge("input", input, bytes.length, maxInputBytes, "Send fewer attachments");
  return decodeValue(bytes);
}

/** Throws `InvalidArgument` with the value's size and its largest part, unless it fits in one stored value. */
export function checkSize(field: string, value: unknown, advice: string): void {
  const { length } = encodeData(value, field);
  if (length > maxEncodedValueBytes) throw tooLarge(field, value, length, maxEncodedValueBytes, advice);
}

/** Like `checkSize`, for a value whose long strings and lists have become files. */
export function checkPackedSize(field: string, value: unknown): void {
  const advice =
    "Only strings and lists of 16 KiB or more are stored separately, so pass bytes as data URLs, and many values as a list";
  checkSize(field, value, advice);
}

function encodeData(value: unknown, field: string): Uint8Array {
  try {
    return encodeValue(value, field, { maxBytes: Number.MAX_SAFE_INTEGER });
  } catch (cause) {
    if (!AgentmaticError.is(cause, "StateNotSerializable")) throw cause;
    const text = `${cause.message}. A turn's input must be data: pass IDs, and create clients, keys and functions in the turn's body.`;
    throw new AgentmaticError("InvalidArgument", text, { cause, details: { field: String(cause.details.path) } });
  }
}

function tooLarge(field: string, value: unknown, size: number, limit: number, advice: string): AgentmaticError {
  const largest = findLargestPart(value, field);
  const part = `Its largest part is ${largest.path}, with ${formatSize(largest.size)}`;
  return invalid(field, `is ${formatSize(size)}, which exceeds the limit of ${formatSize(limit)}. ${part}. ${advice}.`);
}

function findLargestPart(value: unknown, path: string): Part {
  if (typeof value === "string" || value instanceof Uint8Array) return { path, size: value.length };
  if (value instanceof URL) return { path, size: value.href.length };
  const entries = typeof value === "object" && value !== null ? Object.entries(value) : [];
  return entries
    .map(([key, item]) => findLargestPart(item, Array.isArray(value) ? `${path}[${key}]` : `${path}.${key}`))
    .reduce((largest, part) => (part.size > largest.size ? part : largest), { path, size: 0 });
}

function formatSize(bytes: number): string {
  return bytes < mebibyte ? `${bytes} bytes` : `${Math.ceil((bytes / mebibyte) * 10) / 10} MiB`;
}
