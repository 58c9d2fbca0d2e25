// Builds an assistant message from the AI SDK's UI message stream.

const toolStates = {
  "tool-input-available": "input-available",
  "tool-output-available": "output-available",
  "tool-output-error": "output-error",
  "tool-output-denied": "output-denied",
};

/** Yields the message whenever it has grown. */
export async function* readAnswer(body) {
  const message = { id: "", role: "assistant", parts: [] };
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (unfinished + chunk.value).split("\n");
    unfinished = lines.pop();
    for (const line of lines) if (line.startsWith("data: {")) apply(message, JSON.parse(line.slice("data: ".length)));
    if (message.parts.length > 0) yield message;
  }
}

function apply(message, { type, ...event }) {
  const { parts } = message;
  if (type === "start") message.id = event.messageId;
  if (type === "start-step") parts.push({ type: "step-start" });
  // A model call that is retried starts its response again.
  if (type === "reset-step") parts.length = parts.findLastIndex((part) => part.type === "step-start") + 1;
  if (type === "text-start") parts.push({ type: "text", id: event.id, text: "" });
  if (type === "text-delta") parts.findLast((part) => part.id === event.id).text += event.delta;
  if (type === "tool-input-available") parts.push({ type: "dynamic-tool", ...event });
  if (type in toolStates) {
    const call = parts.findLast((part) => part.toolCallId === event.toolCallId);
    Object.assign(call, event, { state: toolStates[type] });
  }
}
