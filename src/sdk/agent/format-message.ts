/** Renders messages as plain-text transcript entries. */
import { isObject } from "../../run/request/field-validators.ts";

type Fields = Readonly<Record<string, unknown>>;

export function formatMessage(message: Fields): string[] {
  const parts = Array.isArray(message.content) ? message.content.filter(isObject) : [];
  const text = extractText(message);
  const lines = text === "" ? [] : [`${String(message.role)}: ${text}`];
  for (const { type, toolName, input, output } of parts) {
    if (type === "tool-call") lines.push(`calls ${String(toolName)}: ${JSON.stringify(input)}`);
    else if (type === "tool-result") lines.push(`${String(toolName)} gave: ${formatToolResult(output)}`);
  }
  return lines;
}

function formatToolResult(output: unknown): string {
  if (!isObject(output)) return "";
  const { type, value, reason } = output;
  if (type === "execution-denied") return `nothing: ${String(reason ?? "the call was denied")}`;
  if (typeof value === "string") return value;
  if (type !== "content" || !Array.isArray(value)) return JSON.stringify(value);
  return value.map((part) => (isObject(part) && part.type === "text" ? String(part.text) : "(a file)")).join("\n");
}

/** Extracts text from a message of any graph, whose content may be a string or an array of parts. */
export function extractText({ content }: Fields): string {
  if (typeof content === "string") return content;
  if (!Array.isArray(content)) return "";
  return content.map((part) => (isObject(part) && part.type === "text" ? String(part.text) : "")).join("");
}
