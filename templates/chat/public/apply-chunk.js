// Builds an assistant message from the chunks of the AI SDK's UI message stream.

const toolStates = {
  "tool-input-available": "input-available",
  "tool-approval-request": "approval-requested",
  "tool-output-available": "output-available",
  "tool-output-error": "output-error",
  "tool-output-denied": "output-denied",
};

export function applyChunk(message, { type, ...chunk }) {
  const { parts } = message;
  if (type === "start") message.id = chunk.messageId;
  if (type === "start-step") parts.push({ type: "step-start" });
  // A model call that is retried starts its response again.
  if (type === "reset-step") parts.length = parts.findLastIndex((part) => part.type === "step-start") + 1;
  if (type === "text-start") parts.push({ type: "text", id: chunk.id, text: "" });
  if (type === "text-delta") parts.findLast((part) => part.id === chunk.id).text += chunk.delta;
  if (type === "tool-input-available") parts.push({ type: "dynamic-tool", ...chunk });
  if (type in toolStates) {
    const call = parts.findLast((part) => part.toolCallId === chunk.toolCallId);
    Object.assign(call, chunk, { state: toolStates[type] }, chunk.approvalId && { approval: { id: chunk.approvalId } });
  }
}
