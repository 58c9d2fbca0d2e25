import { AIMessage, type BaseMessage } from "@langchain/core/messages";
import { stoppedNote } from "../../../../src/run/events/message-chunk-type.ts";
import { wrapMethodOnce } from "../../../../src/util/wrap-method-once.ts";

/**
 * Makes LangChain's chat models see which answers were stopped, since providers are not sent `response_metadata`. The note
 * must stay out of the state, which pages show, and LangChain has no hook that can change a prompt. This therefore wraps the
 * conversion that `invoke` and `stream` share. It leaves every other prompt as it is.
 */
export async function noteStoppedMessages(): Promise<void> {
  const { BaseChatModel } = await import("@langchain/core/language_models/chat_models");
  const models = BaseChatModel as unknown as {
    _convertInputToPromptValue(input: unknown): { toChatMessages(): BaseMessage[] };
  };
  wrapMethodOnce(models, "_convertInputToPromptValue", (convert) => (input) => {
    const prompt = convert.call(models, input);
    const messages = prompt.toChatMessages();
    return messages.some(isStoppedMessage) ? convert.call(models, messages.map(withNote)) : prompt;
  });
}

export function isStoppedMessage(message: unknown): boolean {
  return (message as AIMessage | null)?.response_metadata?.stopped === true;
}

function withNote(message: BaseMessage): BaseMessage {
  const { id, type, content } = message;
  if (!isStoppedMessage(message) || type !== "ai" || typeof content !== "string") return message;
  return new AIMessage({ ...(id && { id }), content: content + stoppedNote });
}
