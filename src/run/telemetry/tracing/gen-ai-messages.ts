/**
 * Converts AI SDK messages to the `{ role, parts }` form of OpenTelemetry's GenAI conventions. Redaction paths refer to
 * the AI SDK's form, so conversion comes after redaction, and any field may have been replaced with a placeholder.
 */
type Fields = Readonly<Record<string, unknown>>;

/** Starts the message that holds a conversation's summary. Redaction recognizes the summary by it. */
export const summaryHeading = "Summary of the earlier conversation:\n";

/** Returns the value of `gen_ai.input.messages` or `gen_ai.output.messages`. */
export function toGenAiMessages(messages: unknown): unknown {
  if (!Array.isArray(messages)) return messages;
  return messages.map((message: unknown) =>
    hasFields(message) ? { role: message.role, parts: [message.content ?? []].flat().map(toPart) } : message,
  );
}

function toPart(part: unknown): unknown {
  if (!hasFields(part)) return { type: "text", content: part };
  switch (part.type) {
    case "text":
    case "reasoning":
      return { type: part.type, content: part.text };
    case "tool-call":
      return { type: "tool_call", id: part.toolCallId, name: part.toolName, arguments: parseArguments(part.input) };
    case "tool-result":
      return { type: "tool_call_response", id: part.toolCallId, response: responseOf(part) };
    case "file":
      return toFilePart(part);
    default:
      return part;
  }
}

/** Results of tools that the provider executed are in `result`; all others are wrapped in `output`. */
function responseOf({ output, result }: Fields): unknown {
  return hasFields(output) && "value" in output ? output.value : (output ?? result);
}

function toFilePart({ mediaType, data }: Fields): unknown {
  const media = { modality: /^(image|video|audio)\b/.exec(String(mediaType))?.[1] ?? "document", mime_type: mediaType };
  if (hasFields(data) && data.type === "url") return { type: "uri", ...media, uri: data.url };
  return { type: "blob", ...media, content: hasFields(data) ? (data.data ?? data) : data };
}

function parseArguments(input: unknown): unknown {
  if (typeof input !== "string") return input;
  try {
    return JSON.parse(input);
  } catch {
    return input;
  }
}

function hasFields(value: unknown): value is Fields {
  return typeof value === "object" && value !== null;
}
