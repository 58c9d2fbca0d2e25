/**
 * Converts between the JSON of LangGraph's serializer and plain data, without loading LangChain. In plain data a message
 * is flat, as in LangGraph's server API: `{ type: "human", id, content }`.
 */
import { isObject } from "../../../run/request/field-validators.ts";
import { maxValueDepth } from "../codec/encoder-traversal-state.ts";
import { corruptDataError } from "./multi-value-envelope.ts";

const classesByType: ReadonlyMap<unknown, string> = new Map([
  ["human", "HumanMessage"],
  ["ai", "AIMessage"],
  ["system", "SystemMessage"],
  ["tool", "ToolMessage"],
  ["function", "FunctionMessage"],
  ["generic", "ChatMessage"],
  ["remove", "RemoveMessage"],
]);
const typesByClass = new Map([...classesByType].map(([type, name]) => [name, type]));

/** Leaves room for the records that enclose a value in the state codec. */
const maxDepth = maxValueDepth - 20;
const decoder = new TextDecoder();

/**
 * Parses the output of LangGraph's serializer. Other classes keep their tagged form, and binary data stays as it is.
 *
 * @throws `DataLoss` if the JSON is malformed.
 */
export function parseSerialized([type, data]: readonly [type: string, data: string | Uint8Array]): unknown {
  if (type !== "json") return data;
  try {
    return flatten(JSON.parse(typeof data === "string" ? data : decoder.decode(data)), 0);
  } catch (cause) {
    throw corruptDataError("a LangGraph value", cause);
  }
}

/** Reverses `parseSerialized`. */
export function stringifySerialized(plain: unknown): string {
  return JSON.stringify(plain, (_key, value: unknown) => {
    if (value === undefined) return { lc: 2, type: "undefined" };
    if (!isObject(value) || !classesByType.has(value.type) || !value.additional_kwargs || !value.response_metadata)
      return value;
    const { type, ...kwargs } = value;
    const name = `${classesByType.get(type)}${type === "ai" && kwargs.tool_call_chunks ? "Chunk" : ""}`;
    return { lc: 1, type: "constructor", id: ["langchain_core", "messages", name], kwargs };
  });
}

function flatten(value: unknown, depth: number): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (depth > maxDepth) return `[nested deeper than ${maxDepth} levels]`;
  if (Array.isArray(value)) return value.map((item) => flatten(item, depth + 1));
  const object = value as Readonly<Record<string, unknown>>;
  if (object.lc === 2 && object.type === "undefined") return undefined;
  // The object was just parsed, so it can be changed in place.
  const flat = (toFlatMessage(object) ?? object) as Record<string, unknown>;
  for (const key of Object.keys(flat)) if (typeof flat[key] === "object") flat[key] = flatten(flat[key], depth + 1);
  return flat;
}

function toFlatMessage({ lc, id, kwargs }: Readonly<Record<string, unknown>>): object | undefined {
  if (lc !== 1 || !Array.isArray(id) || !isObject(kwargs)) return undefined;
  const type = typesByClass.get(String(id.at(-1)).replace(/Chunk$/, ""));
  if (type === undefined) return undefined;
  const { content_blocks: content = "", ...fields } = kwargs;
  return { content, additional_kwargs: {}, response_metadata: {}, ...fields, type };
}

export function toContentBlocks(content: unknown): Readonly<Record<string, unknown>>[] {
  if (Array.isArray(content)) return content.filter(isObject);
  return content ? [{ type: "text", text: content }] : [];
}

export function textOfContent(content: unknown, type = "text"): string {
  return toContentBlocks(content)
    .map((block) => (block.type === type ? block.text : ""))
    .join("");
}
