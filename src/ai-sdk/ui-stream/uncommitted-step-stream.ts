import type { MessageChunk } from "../../run/events/message-chunk-type.ts";
import type { MessagePart } from "../ui-parts.ts";
import type { UIChunk } from "./ui-chunk-log.ts";

type DraftPart =
  | { readonly type: "text" | "reasoning"; text: string }
  | { readonly type: "tool-call"; readonly toolCallId: string };

/** Streams the tokens of a model response that is not stored yet, and remembers what the client has been shown. */
export class UncommittedStepStream {
  readonly #write: (chunk: UIChunk) => void;
  #parts: DraftPart[] = [];
  /** The message being streamed. The protocol has one current step, so parallel messages wait for their commit. */
  #messageId: string | undefined;

  constructor(write: (chunk: UIChunk) => void) {
    this.#write = write;
    write({ type: "start-step" });
  }

  add(chunk: MessageChunk): void {
    this.#messageId ??= chunk.id;
    if (chunk.id !== this.#messageId) return;
    if (chunk.type === "retract") this.reset();
    else if (chunk.type === "text-delta") this.#addText("text", chunk.delta);
    else if (chunk.type === "reasoning-delta") this.#addText("reasoning", chunk.delta);
    else if (chunk.type === "tool-input-start") this.#startCall(chunk.toolCallId, chunk.toolName);
    else if (chunk.type === "tool-input-delta") this.#addInput(chunk.toolCallId, chunk.delta);
  }

  reset(): void {
    if (this.#parts.length > 0) this.#write({ type: "reset-step" });
    this.#parts = [];
    this.#messageId = undefined;
  }

  /** Returns how many leading parts of the stored message the client has. A draft that differs is withdrawn. */
  reconcile(stored: readonly MessagePart[]): number {
    if (this.#parts.every((part, index) => isSamePart(part, stored[index]))) this.endText();
    else this.reset();
    return this.#parts.length;
  }

  endText(): void {
    const last = this.#parts.at(-1);
    if (last && last.type !== "tool-call") this.#write({ type: `${last.type}-end`, id: this.#lastPartId });
  }

  get #lastPartId(): string {
    return String(this.#parts.length - 1);
  }

  #addText(type: "text" | "reasoning", delta: string): void {
    if (!delta) return;
    const last = this.#parts.at(-1);
    if (last?.type === type) last.text += delta;
    else {
      this.endText();
      this.#parts.push({ type, text: delta });
      this.#write({ type: `${type}-start`, id: this.#lastPartId });
    }
    this.#write({ type: `${type}-delta`, id: this.#lastPartId, delta });
  }

  #startCall(toolCallId: string, toolName: string): void {
    this.endText();
    this.#parts.push({ type: "tool-call", toolCallId });
    this.#write({ type: "tool-input-start", toolCallId, toolName });
  }

  #addInput(toolCallId: string, inputTextDelta: string): void {
    const hasStarted = this.#parts.some((part) => part.type === "tool-call" && part.toolCallId === toolCallId);
    if (hasStarted) this.#write({ type: "tool-input-delta", toolCallId, inputTextDelta });
  }
}

function isSamePart(draft: DraftPart, stored: MessagePart | undefined): boolean {
  if (draft.type === "tool-call") return stored?.type === "tool-call" && stored.toolCallId === draft.toolCallId;
  return stored?.type === draft.type && stored.text === draft.text;
}
