/** The message tracker for the chunks and messages of native agents. */
import type { MessageChunk } from "../../run/events/message-chunk-type.ts";
import { isObject } from "../../run/request/field-validators.ts";
import { MessageTracker, type MessageUpdate } from "./message-tracker.ts";

export type DraftPart =
  | { readonly type: "text" | "reasoning"; text: string }
  | { readonly type: "tool-call"; readonly toolCallId: string; readonly toolName: string };

interface StoredMessage {
  readonly id?: string | undefined;
  readonly content: readonly { readonly type: string; readonly text?: string; readonly toolCallId?: string }[];
}

export class AgentMessageTracker<Message extends StoredMessage> extends MessageTracker<
  MessageChunk,
  DraftPart[],
  Message
> {
  constructor() {
    super({ append: appendChunk, remainder });
  }

  /** Applies what a node has passed to `streamMessage`. Anything but a `MessageChunk` is ignored. */
  apply(streamed: unknown, attempt: number): MessageUpdate<MessageChunk, Message>[] {
    if (!isObject(streamed) || typeof streamed.id !== "string" || this.isStored(streamed.id)) return [];
    const chunk = streamed as MessageChunk;
    if (chunk.type === "retract") return this.retract(chunk.id);
    return chunk.type === "tool-input-start" || chunk.delta ? this.append(chunk, attempt) : [];
  }
}

export function textOfDraft(parts: readonly DraftPart[]): string {
  return parts.reduce((text, part) => (part.type === "text" ? text + part.text : text), "");
}

function appendChunk(parts: DraftPart[] = [], chunk: MessageChunk): DraftPart[] {
  if (chunk.type === "tool-input-start") {
    parts.push({ type: "tool-call", toolCallId: chunk.toolCallId, toolName: chunk.toolName });
  } else if (chunk.type === "text-delta" || chunk.type === "reasoning-delta") {
    const type = chunk.type === "text-delta" ? "text" : "reasoning";
    const last = parts.at(-1);
    if (last?.type === type) last.text += chunk.delta;
    else parts.push({ type, text: chunk.delta });
  }
  return parts;
}

/** Covers only the parts that the draft has started. */
function remainder(draft: readonly DraftPart[], { id = "", content }: StoredMessage): MessageChunk[] | undefined {
  for (const [index, part] of draft.entries()) {
    const { type, text = "", toolCallId } = content[index] ?? {};
    if (type !== part.type) return undefined;
    if (part.type === "tool-call" ? toolCallId === part.toolCallId : text === part.text) continue;
    if (part.type === "tool-call" || index < draft.length - 1 || !text.startsWith(part.text)) return undefined;
    return [{ type: `${part.type}-delta`, id, delta: text.slice(part.text.length) }];
  }
  return [];
}
