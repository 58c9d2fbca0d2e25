/** Explains to the model what is known about the tool calls that have no result. */
import type { LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import { type StaffRequest, uniqueCallId } from "../../../run/chat/unfinished-calls.ts";
import type { AgentMessage } from "../messages.ts";

const unknown = "no result is known: this call may or may not have had its effect";
/** This text stays in the prompt after staff has decided, which keeps the provider's cached prefix valid. */
const awaitingStaff =
  "Not executed yet: staff must approve this call. The request stays open, so do not call the tool again for it. Once staff has decided, the call appears again below with its result.";

/** Returns the result that stands in for a missing one. `response` is the message that has the call. */
export function explainMissingResult(
  toolCallId: string,
  response: AgentMessage | undefined,
  messages: readonly AgentMessage[],
): LanguageModelV4ToolResultOutput {
  const call = response?.unfinishedCalls?.find((each) => each.toolCallId === toolCallId);
  switch (call?.status) {
    case "not-executed":
      return { type: "error-text", value: "not executed: this call was not approved, and has had no effect" };
    case "stopped-at-approval": {
      const value = `not completed: it needed approval for "${call.tool}", which was not executed; earlier steps may have had effects`;
      return { type: "error-text", value };
    }
    case "awaiting-staff":
      return { type: "text", value: awaitingStaff };
    case "decided":
      if (messages.some(({ repeatedCalls }) => repeatedCalls?.some(({ taskId }) => taskId === call.taskId)))
        return { type: "text", value: awaitingStaff };
      return (call.output as LanguageModelV4ToolResultOutput | undefined) ?? { type: "error-text", value: unknown };
    default:
      return { type: "error-text", value: unknown };
  }
}

/** Gives repeated calls and their results IDs of their own, because providers reject a prompt that has an ID twice. */
export function renameRepeatedCalls(messages: readonly AgentMessage[]): readonly AgentMessage[] {
  if (!messages.some(({ repeatedCalls }) => repeatedCalls)) return messages;
  let repeated: readonly StaffRequest[] = [];
  return messages.map((message) => {
    if (message.role !== "tool") repeated = message.repeatedCalls ?? [];
    if (repeated.length === 0) return message;
    const content = message.content.map((part: object) => {
      const request = "toolCallId" in part && repeated.find(({ toolCallId }) => toolCallId === part.toolCallId);
      return request ? { ...part, toolCallId: uniqueCallId(request) } : part;
    });
    return { ...message, content } as AgentMessage;
  });
}
