/**
 * Encodes bytes as strings, because REST uses JSON and one store can be reached over both REST and TCP. Most values are
 * valid UTF-8 and are stored as is; the rest use base64.
 */

import { AgentmaticError, invalid } from "../../../src/errors.ts";
import { fromBase64, toBase64 } from "../../../src/storage/checkpoint/codec/base64.ts";
import type { ChangedValues } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import type { EncodedValues } from "../../../src/storage/checkpoint/saver.ts";

const format = 1;
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const encoder = new TextEncoder();

/** Returns "t" followed by the text, or "b" followed by base64. */
export function encodeBytes(bytes: Uint8Array): string {
  const text = asText(bytes);
  return text === undefined ? `b${toBase64(bytes)}` : `t${text}`;
}

export function decodeBytes(stored: string): Uint8Array {
  return decodePart(stored[0], stored.slice(1));
}

type Entry = readonly [name: string, kind: "t" | "b", length: number];

/**
 * Packs channel values as a JSON header line, `[format, values, deltas]`, followed by their contents. The header lists
 * each name, encoding and length in UTF-16 units. Throws `InvalidArgument` for a name that is not valid Unicode.
 */
export function packText(values: EncodedValues, changes: EncodedValues = {}): string {
  const [whole, pieces] = [encodeValues(values), encodeValues(changes)];
  return `[${format},[${whole.entries}],[${pieces.entries}]]\n${whole.texts}${pieces.texts}`;
}

/** Reverses `packText`. Throws `DataLoss` for corrupt input and `FailedPrecondition` for a newer format. */
export function unpackText(stored: string): ChangedValues {
  const end = stored.indexOf("\n");
  const head = parseHeader(stored.slice(0, end));
  let at = end + 1;
  // Use `fromEntries` instead of assignment, because a channel may be named `__proto__`.
  const take = (entries: readonly Entry[]) =>
    Object.fromEntries(
      entries.map(([name, kind, length]) => {
        if (at + length > stored.length) throw corruptValueError("it is truncated");
        const value = decodePart(kind, stored.slice(at, at + length));
        at += length;
        return [name, value];
      }),
    );
  return { values: take(head[1]), changes: take(head[2]) };
}

/**
 * Builds the JSON by concatenation. This runs on every superstep, and intermediate arrays cost a few percent of
 * throughput.
 */
function encodeValues(values: EncodedValues): { entries: string; texts: string } {
  let entries = "";
  let texts = "";
  for (const name of Object.keys(values)) {
    if (!name.isWellFormed()) throw invalid("values", `the name ${JSON.stringify(name)} has an unpaired surrogate`);
    const text = asText(values[name]!);
    const part = text ?? toBase64(values[name]!);
    entries += `${entries && ","}[${JSON.stringify(name)},"${text === undefined ? "b" : "t"}",${part.length}]`;
    texts += part;
  }
  return { entries, texts };
}

function parseHeader(line: string): readonly [number, Entry[], Entry[]] {
  let head: unknown;
  try {
    head = JSON.parse(line);
  } catch (cause) {
    throw corruptValueError("its header is not valid JSON", cause);
  }
  if (!Array.isArray(head) || typeof head[0] !== "number") throw corruptValueError("its header has no format number");
  if (head[0] > format) {
    const message = `Stored values have format ${head[0]}, but this version supports up to ${format}. Upgrade agentmatic.`;
    throw new AgentmaticError("FailedPrecondition", message);
  }
  return head as [number, Entry[], Entry[]];
}

function asText(bytes: Uint8Array): string | undefined {
  try {
    return decoder.decode(bytes);
  } catch {
    return undefined;
  }
}

function decodePart(kind: string | undefined, text: string): Uint8Array {
  if (kind === "t") return encoder.encode(text);
  if (kind === "b") return fromBase64(text);
  throw corruptValueError("its encoding is unknown");
}

function corruptValueError(problem: string, cause?: unknown): AgentmaticError {
  return new AgentmaticError("DataLoss", `A value stored in Redis is corrupt: ${problem}.`, { cause });
}
