/** A chunk of a model response in the `messages` stream mode. `id` is the ID of the resulting message. */
export type MessageChunk =
  /** Discard the chunks received so far for this message. If the request is retried, the message starts again. */
  | { readonly type: "retract"; readonly id: string; readonly delta: "" }
  | { readonly type: "text-delta" | "reasoning-delta"; readonly id: string; readonly delta: string }
  | {
      readonly type: "tool-input-start";
      readonly id: string;
      readonly toolCallId: string;
      readonly toolName: string;
    }
  | { readonly type: "tool-input-delta"; readonly id: string; readonly toolCallId: string; readonly delta: string };

const chunkTypes: readonly unknown[] = [
  "text-delta",
  "reasoning-delta",
  "tool-input-start",
  "tool-input-delta",
  "retract",
];

/** A node may also stream values of its own, whose readers would not understand a retraction. */
export function isMessageChunk(value: unknown): value is MessageChunk {
  const { type, id } = (value ?? {}) as Partial<MessageChunk>;
  return typeof id === "string" && chunkTypes.includes(type);
}

/** What a model reads after the text of a message whose stream was stopped. */
export const stoppedNote = "\n[This response was stopped before it was complete.]";
