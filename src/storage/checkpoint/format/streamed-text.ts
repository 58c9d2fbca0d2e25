/** Collects the assistant text that a run has streamed since its last root commit, in case the run is stopped. */

import { isObject } from "../../../run/request/field-validators.ts";
import type { StoppedMessage } from "./stopped-messages.ts";

export interface TextDraft {
  readonly id: string;
  readonly taskId: string;
  /** A retry of the task replaces its drafts. */
  readonly retryAttempt: number;
  text: string;
}

/** Further text of one superstep is not kept. */
const maxStoppedTextLength = 1_000_000;

export class StreamedText {
  readonly #drafts: Map<string, TextDraft> = new Map();
  #length = 0;

  append(id: string, text: string, taskId: string, retryAttempt: number = 1): void {
    if (text === "" || this.#length > maxStoppedTextLength) return;
    this.#length += text.length;
    const draft = this.#drafts.get(id);
    if (draft?.retryAttempt === retryAttempt) {
      draft.text += text;
      return;
    }
    for (const other of this.#drafts.values())
      if (other.taskId === taskId && other.retryAttempt !== retryAttempt) this.#drafts.delete(other.id);
    this.#drafts.set(id, { id, taskId, retryAttempt, text });
  }

  /** Applies what a node has passed to `streamMessage`. Providers reject partial reasoning and tool calls as input. */
  applyChunk(chunk: unknown, taskId: string, retryAttempt: number): void {
    const { type = "text-delta", id = taskId, content, delta = content } = isObject(chunk) ? chunk : { delta: chunk };
    if (type === "retract") this.retract(String(id));
    else if ((type === "text-delta" || type === "ai") && typeof delta === "string")
      this.append(String(id), delta, taskId, retryAttempt);
  }

  retract(id: string): void {
    this.#drafts.delete(id);
  }

  clear(): void {
    this.#drafts.clear();
    this.#length = 0;
  }

  /** Returns the drafts that can follow these stored messages. */
  draftsAfter(messages: unknown): readonly TextDraft[] {
    if (!Array.isArray(messages) || awaitsToolResults(messages.at(-1))) return [];
    const isStored = (id: string) => messages.some((message) => message?.id === id);
    return [...this.#drafts.values()].filter(({ id, text }) => text.trim() !== "" && !isStored(id));
  }
}

export function toStoppedMessage({ id, text }: TextDraft): StoppedMessage {
  return { id, role: "assistant", content: [{ type: "text", text }], stopped: true };
}

/** Text that streams while tools run belongs to a sub-agent, and would separate the calls from their results. */
function awaitsToolResults(message: unknown): boolean {
  if (!isObject(message)) return false;
  const { content, tool_calls } = message;
  if (Array.isArray(tool_calls)) return tool_calls.length > 0;
  return Array.isArray(content) && content.some((part) => part?.type === "tool-call" && !part.providerExecuted);
}
