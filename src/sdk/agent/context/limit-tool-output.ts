/** Shortens tool results for a prompt. */
import type { LanguageModelV4ToolResultOutput as Output } from "@ai-sdk/provider";
import type { AgentMessage } from "../messages.ts";

/** Limits the text of each result in a tool message, or of a background result. Oversized JSON becomes text, because it is no longer valid. */
export function limitToolOutput(message: AgentMessage, maxChars: number): AgentMessage {
  if (message.role === "user" && message.backgroundResult) {
    const content = message.content.map((part) =>
      part.type === "text" ? { ...part, text: truncateMiddle(part.text, maxChars) } : part,
    );
    return { ...message, content };
  }
  if (message.role !== "tool") return message;
  const content = message.content.map((part) =>
    part.type === "tool-result" ? { ...part, output: limitOutput(part.output, maxChars) } : part,
  );
  return { ...message, content };
}

function limitOutput(output: Output, maxChars: number): Output {
  switch (output.type) {
    case "text":
    case "error-text":
      return { ...output, value: truncateMiddle(String(output.value), maxChars) };
    case "json":
    case "error-json": {
      const text = JSON.stringify(output.value ?? null);
      if (text.length <= maxChars) return output;
      return { ...output, type: output.type === "json" ? "text" : "error-text", value: truncateMiddle(text, maxChars) };
    }
    case "content": {
      const parts = output.value.filter((part) => part.type !== "text" || part.text.trim() !== "");
      const chars = parts.reduce((sum, part) => sum + (part.type === "text" ? part.text.length : 0), 0);
      const value = parts.map((part) =>
        part.type === "text"
          ? { ...part, text: truncateMiddle(part.text, (part.text.length * maxChars) / chars) }
          : part,
      );
      return { ...output, value };
    }
    default:
      return output;
  }
}

/** Keeps the start and the end, where logs and command output have their conclusions. */
export function truncateMiddle(text: string, maxChars: number): string {
  if (text.length <= maxChars) return text;
  const half = Math.floor(maxChars / 2);
  const note = `\n[${text.length - 2 * half} characters truncated]\n`;
  const short = `${text.slice(0, half)}${note}${text.slice(text.length - half)}`.toWellFormed();
  return short.length < text.length ? short : text;
}
