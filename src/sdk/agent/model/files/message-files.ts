/** Finds and replaces the files in a message, including those in tool results. */
import type { LanguageModelV4FilePart, LanguageModelV4Message, LanguageModelV4TextPart } from "@ai-sdk/provider";

export type FilePart = LanguageModelV4FilePart;
export type FileOrText = FilePart | LanguageModelV4TextPart;

export function listFiles(message: LanguageModelV4Message): FilePart[] {
  const files: FilePart[] = [];
  if (message.role === "system") return files;
  for (const part of message.content) {
    if (part.type === "file") files.push(part);
    else if (part.type === "tool-result" && part.output.type === "content") {
      files.push(...part.output.value.filter((item) => item.type === "file"));
    }
  }
  return files;
}

export function hasFiles(message: LanguageModelV4Message): boolean {
  return listFiles(message).length > 0;
}

export function replaceFiles<Message extends LanguageModelV4Message>(
  message: Message,
  replace: (file: FilePart) => FileOrText,
): Message {
  if (message.role === "system") return message;
  const content = message.content.map((part) => {
    if (part.type === "file") return replace(part);
    if (part.type !== "tool-result" || part.output.type !== "content") return part;
    const value = part.output.value.map((item) => (item.type === "file" ? replace(item) : item));
    return { ...part, output: { ...part.output, value } };
  });
  return { ...message, content };
}

/** Informs the model that a file is missing, so that it does not guess at its content. */
export function omittedFileNote({ filename, mediaType }: FilePart): FileOrText {
  return { type: "text", text: `[File omitted because it could not be sent: ${filename ?? mediaType}]` };
}
