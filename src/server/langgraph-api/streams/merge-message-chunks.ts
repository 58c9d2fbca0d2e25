import { isObject } from "../../../run/request/field-validators.ts";
import { textOfContent, toContentBlocks } from "../../../storage/checkpoint/langgraph/plain-message-conversion.ts";
import type { FlatMessage, ToolCallChunk } from "../graphs/message-conversion.ts";

type Content = FlatMessage["content"];

/** The fields of a content block that models stream in pieces. */
const streamedFields = ["text", "thinking", "reasoning", "signature", "input", "args", "data"];

/** Appends a chunk's content, reasoning and tool call arguments to the message so far. */
export function mergeMessageChunks(previous: FlatMessage | undefined, chunk: FlatMessage): FlatMessage {
  const calls: ToolCallChunk[] = [...(previous?.tool_call_chunks ?? [])];
  for (const part of chunk.tool_call_chunks ?? []) {
    const at = calls.findIndex((call) => isSameToolCall(call, part));
    if (at < 0) calls.push(part);
    else calls[at] = { ...part, ...calls[at], args: (calls[at]!.args ?? "") + (part.args ?? "") };
  }
  const content = previous ? mergeContent(previous.content, chunk.content) : chunk.content;
  const reasoning = reasoningOf(previous) + reasoningOf(chunk);
  const extra = reasoning
    ? { additional_kwargs: { ...(chunk.additional_kwargs as object), reasoning_content: reasoning } }
    : {};
  const merged = { ...previous, ...chunk, ...extra, content };
  if (calls.length === 0) return merged;
  const tool_calls = calls.map(({ id = "", name = "", args }) => ({
    type: "tool_call",
    id,
    name,
    args: parseArguments(args),
  }));
  return { ...merged, tool_call_chunks: calls, tool_calls, invalid_tool_calls: [] };
}

/** Some models send each tool call in one chunk, with an ID but no index. */
export function isSameToolCall(call: ToolCallChunk, part: ToolCallChunk): boolean {
  return part.index === undefined ? call.id === part.id : call.index === part.index;
}

export function reasoningOf(message: FlatMessage | undefined): string {
  const extra = message?.additional_kwargs;
  return isObject(extra) && typeof extra.reasoning_content === "string" ? extra.reasoning_content : "";
}

/** Joins blocks with the same index, and adjacent text without one. Content that is all text becomes a string. */
function mergeContent(previous: Content, next: Content): Content {
  const blocks = toContentBlocks(previous);
  for (const block of toContentBlocks(next)) {
    const at = blocks.findLastIndex(({ index, type }, position) =>
      block.index !== undefined && index !== undefined
        ? index === block.index && (type === "text") === (block.type === "text")
        : position === blocks.length - 1 && type === "text" && block.type === "text",
    );
    if (at < 0) {
      blocks.push(block);
      continue;
    }
    const joined = streamedFields
      .filter((name) => typeof block[name] === "string")
      .map((name) => [name, `${blocks[at]![name] ?? ""}${block[name]}`]);
    blocks[at] = { ...block, ...blocks[at], ...Object.fromEntries(joined) };
  }
  return blocks.every(({ type }) => type === "text") ? textOfContent(blocks) : blocks;
}

/** Parses a tool call's JSON arguments, or returns an empty object while they are still incomplete. */
function parseArguments(text = ""): unknown {
  try {
    return text.trimEnd().endsWith("}") ? JSON.parse(text) : {};
  } catch {
    return {};
  }
}
