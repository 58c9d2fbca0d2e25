/** The message tracker for the flat messages of LangGraph clients. */
import { textOfContent } from "../../../storage/checkpoint/langgraph/plain-message-conversion.ts";
import { type MessageFormat, MessageTracker, type MessageUpdate } from "../../../storage/feed/message-tracker.ts";
import type { FlatMessage } from "../graphs/message-conversion.ts";
import { reasoningOf } from "./merge-message-chunks.ts";

interface Draft {
  readonly text: string;
  readonly reasoning: string;
}

export type FlatUpdate = MessageUpdate<FlatMessage, FlatMessage>;

const format: MessageFormat<FlatMessage, Draft, FlatMessage> = {
  append: ({ text, reasoning } = { text: "", reasoning: "" }, chunk) => ({
    text: text + (typeof chunk.content === "string" ? chunk.content : textOfContent(chunk.content)),
    reasoning: reasoning + reasoningOf(chunk),
  }),
  // As in LangGraph, a message that its node has edited is not streamed again. The state carries the edit.
  remainder(draft, message) {
    const content = suffixAfter(draft.text, textOfContent(message.content));
    const reasoning = suffixAfter(draft.reasoning, reasoningOf(message));
    if (message.type !== "ai" || (!content && !reasoning)) return [];
    return [
      { type: "ai", id: message.id, content, additional_kwargs: reasoning ? { reasoning_content: reasoning } : {} },
    ];
  },
};

export class FlatMessageTracker extends MessageTracker<FlatMessage, Draft, FlatMessage> {
  constructor() {
    super(format);
  }
}

function suffixAfter(sent: string, whole: string): string {
  return whole.startsWith(sent) ? whole.slice(sent.length) : "";
}
