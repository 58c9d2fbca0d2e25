/**
 * Encodes values sent between application and worker with LangGraph's serializer, which preserves LangChain messages.
 */

import { maxValueDepth } from "../../../../src/storage/checkpoint/codec/encoder-traversal-state.ts";
import {
  parseSerialized,
  stringifySerialized,
} from "../../../../src/storage/checkpoint/langgraph/plain-message-conversion.ts";
import { serde } from "../../codec/default-serializer.ts";
import { deserializeValue } from "../../codec/deserialize-value.ts";

/** A serialized value: its type name, and JSON text or bytes. */
export type WireValue = readonly [type: string, data: string | Uint8Array];

const decoder = new TextDecoder();

export async function toWire(value: unknown): Promise<WireValue> {
  const [type, data] = await serde.dumpsTyped(value);
  return [type, type === "json" ? decoder.decode(data) : data];
}

/** @throws `DataLoss` if the value cannot be deserialized. */
export async function fromWire([type, data]: WireValue): Promise<unknown> {
  return await deserializeValue(serde, [type, data], "a LangGraph value");
}

/** Converts a value to plain JSON data with flat messages, for clients that do not use LangGraph. */
export async function toPlainData(value: unknown): Promise<unknown> {
  return parseSerialized(await serde.dumpsTyped(value));
}

/** Reverses `toPlainData`, restoring the types that the serializer supports. */
export async function fromPlainData(plain: unknown): Promise<unknown> {
  if (plain instanceof Uint8Array || plain === undefined) return plain;
  return await fromWire(["json", stringifySerialized(plain)]);
}

const packedKey = "__langgraph_wire__";

/** Serializes the LangChain objects in a resume value, such as messages, so that the state codec accepts it. */
export function packResumeValue(resumeValue: unknown): Promise<unknown> {
  return replaceDeep(resumeValue, (item) =>
    item.lc_serializable ? toWire(item).then((wire) => ({ [packedKey]: wire })) : undefined,
  );
}

export function unpackResumeValue(resumeValue: unknown): Promise<unknown> {
  return replaceDeep(resumeValue, (item) =>
    Object.hasOwn(item, packedKey) ? fromWire(item[packedKey] as WireValue) : undefined,
  );
}

type Replace = (item: Readonly<Record<string, unknown>>) => Promise<unknown> | undefined;

/**
 * Applies `replace` throughout arrays and plain objects. Cyclic or overly deep values are left for the codec to reject.
 */
async function replaceDeep(value: unknown, replace: Replace, ancestors: readonly unknown[] = []): Promise<unknown> {
  if (typeof value !== "object" || value === null || ancestors.length > maxValueDepth || ancestors.includes(value))
    return value;
  const inner = (item: unknown) => replaceDeep(item, replace, [...ancestors, value]);
  if (Array.isArray(value)) return await Promise.all(value.map(inner));
  const replacement = replace(value as Readonly<Record<string, unknown>>);
  if (replacement || Object.getPrototypeOf(value) !== Object.prototype) return await (replacement ?? value);
  const entries = Object.entries(value).map(async ([name, item]) => [name, await inner(item)]);
  return Object.fromEntries(await Promise.all(entries));
}
