/** Converts between the AI SDK messages of native graphs and the flat messages of LangGraph clients. */

import { isOverwrite } from "../../../engine/graph/command.ts";
import { isMessagesChannel, isRemoval, removeMessage } from "../../../engine/graph/state/messages-channel.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { Json } from "../../../run/request/json-types.ts";
import { textOfContent, toContentBlocks } from "../../../storage/checkpoint/langgraph/plain-message-conversion.ts";
import { omitUndefined } from "../../http/request-body.ts";
import type { ServedGraph } from "./served-graph-inspector.ts";

type Fields = Readonly<Record<string, unknown>>;

export interface ToolCallChunk {
  readonly index?: number;
  readonly id?: string;
  readonly name?: string;
  readonly args?: string;
}

/** A message or a streamed chunk of one. */
export interface FlatMessage extends Fields {
  readonly type: string;
  readonly id: string;
  readonly content: string | readonly Fields[];
  readonly tool_calls?: readonly { readonly id: string; readonly name: string; readonly args: unknown }[];
  readonly tool_call_chunks?: readonly ToolCallChunk[];
}

const typesByRole: ReadonlyMap<unknown, string> = new Map([
  ["user", "human"],
  ["assistant", "ai"],
]);
const rolesByType: ReadonlyMap<unknown, unknown> = new Map([...typesByRole].map(([role, type]) => [type, role]));
/** LangChain's message types, their aliases, and class names such as `AIMessageChunk`. */
const messageTypePattern =
  /^(human|user|ai|assistant|system|developer|tool|function|generic|chat|remove)$|Message(Chunk)?$/;

/** Converts the messages in a state or an update. */
export function toClientValues(graph: ServedGraph | undefined, values: Json): Json {
  return mapMessages(graph, values, toFlatMessages);
}

export function fromClientValues(graph: ServedGraph | undefined, values: Json): Json {
  return mapMessages(graph, values, (message) => [fromFlatMessage(message)]);
}

/** Chat clients add keys such as `tools` to every input, and rely on LangGraph ignoring those that the state lacks. */
export function fromClientInput(graph: ServedGraph, input: Json): Json {
  const { hosted, channels } = graph.plan;
  if (hosted || !isObject(input) || ![...channels.values()].some(isMessagesChannel)) return input;
  return fromClientValues(
    graph,
    Object.fromEntries(Object.entries(input).filter(([name]) => channels.has(name))) as Json,
  );
}

/** Returns the messages with IDs in any channel of a converted state or update. */
export function findMessages(values: unknown): FlatMessage[] {
  if (Array.isArray(values)) return values.flatMap(findMessages);
  const channels = isObject(values) ? Object.values(values) : [];
  return channels.flatMap((value) => (isOverwrite(value) ? value.__overwrite__ : value)).filter(isFlatMessage);
}

export function isFlatMessage(value: unknown): value is FlatMessage {
  if (!isObject(value) || typeof value.id !== "string" || typeof value.type !== "string") return false;
  return messageTypePattern.test(value.type) && (typeof value.content === "string" || Array.isArray(value.content));
}

function mapMessages(graph: ServedGraph | undefined, values: unknown, convert: (message: unknown) => unknown[]): Json {
  if (!graph || graph.plan.hosted) return values as Json;
  if (Array.isArray(values)) return values.map((update) => mapMessages(graph, update, convert));
  if (!isObject(values)) return values as Json;
  const convertAll = (messages: unknown) => [messages].flat().flatMap(convert);
  const entries = Object.entries(values).map(([name, value]) => {
    if (value === null || !isMessagesChannel(graph.plan.channels.get(name))) return [name, value];
    return [name, isOverwrite(value) ? { __overwrite__: convertAll(value.__overwrite__) } : convertAll(value)];
  });
  return Object.fromEntries(entries);
}

function toFlatMessages(message: unknown): unknown[] {
  if (isRemoval(message)) return [{ type: "remove", id: message.__remove__, content: [] }];
  if (!isObject(message) || typeof message.role !== "string") return [message];
  const { role, id, name, content, tool_call_id } = message;
  const parts = toContentBlocks(content);
  const partsOf = (...types: unknown[]) => parts.filter(({ type }) => types.includes(type));
  const results = partsOf("tool-result");
  if (role === "tool" && results.length > 0)
    return results.map((part, index) => toToolMessage(part, index === 0 ? id : `${id}/${index}`));
  const reasoning = textOfContent(content, "reasoning");
  const calls = partsOf("tool-call").map((call) => ({
    type: "tool_call",
    id: call.toolCallId,
    name: call.toolName,
    args: call.input,
  }));
  const flat = {
    type: typesByRole.get(role) ?? role,
    id,
    name,
    tool_call_id,
    content: partsOf("file").length > 0 ? partsOf("text", "file").map(toContentBlock) : textOfContent(content),
    additional_kwargs: reasoning ? { reasoning_content: reasoning } : {},
    response_metadata: omitUndefined({
      stopped: message.stopped ? true : undefined,
      background_result: message.backgroundResult,
    }),
  };
  return [role === "assistant" ? { ...flat, tool_calls: calls, invalid_tool_calls: [] } : flat];
}

function toToolMessage({ toolCallId, toolName, output }: Fields, id: unknown): Fields {
  const { type, reason = "", value = reason } = isObject(output) ? output : ({} as Fields);
  const text = typeof value === "string" ? value : JSON.stringify(value);
  return {
    type: "tool",
    id,
    name: toolName,
    tool_call_id: toolCallId,
    content: type === "content" ? toContentBlocks(value).map(toContentBlock) : text,
    status: /^error|denied$/.test(String(type)) ? "error" : "success",
    additional_kwargs: {},
    response_metadata: {},
  };
}

function toContentBlock({ type, text, mediaType, data }: Fields): Fields {
  if (type !== "file" || !isObject(data)) return { type, text };
  return {
    type: String(mediaType).startsWith("image") ? "image" : "file",
    mimeType: mediaType,
    url: data.url,
    data: data.data,
  };
}

/** Native messages pass unchanged, and so does anything invalid, for the channel to reject. */
function fromFlatMessage(message: unknown): unknown {
  if (typeof message === "string") return { role: "user", content: message };
  if (Array.isArray(message)) return fromFlatMessage({ role: message[0], content: message[1] });
  if (!isObject(message)) return message;
  const { type, role: given = type, id, content, tool_calls, tool_call_id } = message;
  if (given === "remove") return removeMessage(String(id));
  const role = rolesByType.get(given) ?? given;
  const base = omitUndefined({ ...(type === undefined ? message : {}), role, id: id ?? undefined });
  if (role === "tool" && tool_call_id) {
    const output = { type: message.status === "error" ? "error-text" : "text", value: textOfContent(content) };
    return {
      ...base,
      content: [{ type: "tool-result", toolCallId: tool_call_id, toolName: message.name ?? "", output }],
    };
  }
  const calls = toContentBlocks(tool_calls).map((call) => ({
    type: "tool-call",
    toolCallId: call.id,
    toolName: call.name,
    input: call.args,
  }));
  if (!Array.isArray(content) && calls.length === 0) return { ...base, content };
  return { ...base, content: [...toContentBlocks(content).map(fromContentBlock), ...calls] };
}

function fromContentBlock(block: Fields): Fields {
  const { type, image_url: image } = block;
  if (block.mediaType || !["image", "image_url", "audio", "video", "file"].includes(String(type))) return block;
  const url = isObject(image) ? image.url : (image ?? block.url);
  const [, inlineType, inlineData] = /^data:([^;,]+);base64,(.*)$/s.exec(String(url)) ?? [];
  const data = inlineData ?? block.data ?? block.base64;
  const defaultType = String(type).startsWith("image") ? "image/*" : "application/octet-stream";
  const mediaType = inlineType ?? block.mimeType ?? block.mime_type ?? defaultType;
  return { type: "file", mediaType, data: data ? { type: "data", data } : { type: "url", url } };
}
