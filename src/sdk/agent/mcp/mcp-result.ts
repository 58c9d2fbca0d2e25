/** Converts Model Context Protocol (MCP) tool results to output for the model. */
import { AgentmaticError } from "../../../errors.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { ToolOutput } from "../tools/output/multimodal-tool-output.ts";

type Fields = Readonly<Record<string, unknown>>;
type Part = ToolOutput["parts"][number];

/** Size limits for one result: text (about 100,000 tokens) and base64-encoded files. */
const maxTextChars = 400_000;
const maxFileChars = 20 * 1024 * 1024;
const binary = "application/octet-stream";

/**
 * Converts an MCP result. Images, audio and binary resources become files, and resource links become their URIs.
 * `structuredContent` is appended as JSON, unless the server has already put it in a text part.
 *
 * @throws `NodeFailed` with the server's message for an error result, or `ResourceExhausted` if the result is too
 * large.
 */
export function convertMcpResult(name: string, result: unknown): unknown {
  if (!isObject(result))
    throw new AgentmaticError("Unavailable", `The MCP server returned an invalid result for tool "${name}"`);
  const { content, structuredContent, isError, toolResult } = result as Fields;
  const parts = (Array.isArray(content) ? content : []).map(toPart);
  if (parts.length > 0 && structuredContent !== undefined) {
    const json = JSON.stringify(structuredContent);
    if (!parts.some((part) => isSameJson(part, json))) parts.push({ type: "text", text: json });
  }
  checkSize(name, parts, structuredContent);
  if (isError === true) throw new AgentmaticError("NodeFailed", errorText(name, parts, structuredContent));
  if (parts.length === 0) return structuredContent ?? toolResult ?? "";
  const texts = parts.flatMap((part) => (part.type === "text" ? [part.text] : []));
  return texts.length === parts.length ? texts.join("\n") : new ToolOutput(parts);
}

function isSameJson(part: Part, json: string): boolean {
  try {
    return part.type === "text" && JSON.stringify(JSON.parse(part.text)) === json;
  } catch {
    return false;
  }
}

function toPart(content: unknown): Part {
  const { type, text, data, mimeType, resource, uri, ...more } = isObject(content) ? (content as Fields) : {};
  if (type === "text" && typeof text === "string") return { type: "text", text };
  if ((type === "image" || type === "audio") && typeof data === "string") return toFilePart(data, mimeType);
  if (type === "resource" && isObject(resource)) return toResourcePart(resource as Fields);
  if (type === "resource_link" && typeof uri === "string") return { type: "text", text: formatLink(uri, more) };
  return { type: "text", text: `(content of type ${String(type)} cannot be shown)` };
}

function toResourcePart({ uri, text, blob, mimeType }: Fields): Part {
  if (typeof blob === "string") return toFilePart(blob, mimeType);
  return { type: "text", text: typeof uri === "string" ? `${uri}\n${String(text ?? "")}` : String(text ?? "") };
}

function toFilePart(data: string, mimeType: unknown): Part {
  const mediaType = typeof mimeType === "string" && mimeType !== "" ? mimeType : binary;
  return { type: "file", data: { type: "data", data }, mediaType };
}

function formatLink(uri: string, { name, description }: Fields): string {
  const label = typeof name === "string" && name !== "" ? `${name}: ${uri}` : uri;
  return typeof description === "string" && description !== "" ? `${label} (${description})` : label;
}

function errorText(name: string, parts: readonly Part[], structured: unknown): string {
  const text = parts.flatMap((part) => (part.type === "text" ? [part.text] : [])).join("\n");
  if (text !== "") return text;
  return structured === undefined ? `tool "${name}" failed without an error message` : JSON.stringify(structured);
}

function checkSize(name: string, parts: readonly Part[], structured: unknown): void {
  let textChars = parts.length === 0 && structured !== undefined ? JSON.stringify(structured).length : 0;
  let fileChars = 0;
  for (const part of parts) {
    if (part.type === "text") textChars += part.text.length;
    else if (part.type === "file" && part.data.type === "data") fileChars += part.data.data.length;
  }
  const tooLargeError = (what: string, chars: number, limit: number) =>
    new AgentmaticError(
      "ResourceExhausted",
      `MCP tool "${name}" returned ${chars} characters of ${what}; the limit is ${limit}`,
    );
  if (textChars > maxTextChars) throw tooLargeError("text", textChars, maxTextChars);
  if (fileChars > maxFileChars) throw tooLargeError("files", fileChars, maxFileChars);
}
