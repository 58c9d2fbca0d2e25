/** Reads the assistant text in LangGraph's stream chunks, whether they hold LangChain objects or plain data. */
import { isObject } from "../../../run/request/field-validators.ts";
import type { StoppedMessage } from "../format/stopped-messages.ts";
import type { StreamedText, TextDraft } from "../format/streamed-text.ts";
import { textOfContent } from "./plain-message-conversion.ts";

/** A LangChain message chunk, or an event of stream protocol v2. */
interface Token {
  readonly id?: string;
  readonly type?: string;
  readonly content?: unknown;
  readonly event?: string;
  readonly role?: string;
  readonly run_id?: string;
  readonly delta?: { readonly type: string; readonly text?: string };
}

export class HostedTextRecorder {
  readonly #text: StreamedText;
  readonly #includesSubgraphs: boolean;
  /** In protocol v2, only the first event of a model call names its message. */
  readonly #idsByCall: Map<string, string> = new Map();

  constructor(text: StreamedText, includesSubgraphs: boolean) {
    this.#text = text;
    this.#includesSubgraphs = includesSubgraphs;
  }

  record(mode: string, data: unknown): void {
    if (mode === "messages" && Array.isArray(data))
      this.#append(data[0], data[1].langgraph_checkpoint_ns, data[1].run_id);
    if (!isObject(data)) return;
    if (mode === "retract") this.#text.retract(this.#idsByCall.get(String(data.callId)) ?? String(data.messageId));
    if (mode === "protocol-token" || (mode === "protocol" && data.method === "messages")) {
      const { data: token, namespace } = (data.params ?? data) as { data: Token; namespace: readonly string[] };
      this.#append(token, namespace.join("|"), token.run_id);
    }
  }

  #append(token: Token, task = "", call: string = task): void {
    if (!this.#includesSubgraphs && task.includes("|")) return;
    const { event, role = "ai", delta } = token;
    if (event === "message-start" && token.id && (role === "ai" || role === "assistant"))
      this.#idsByCall.set(call, token.id);
    if (event === "message-finish") this.#idsByCall.delete(call);
    const id = event ? this.#idsByCall.get(call) : token.type === "ai" && token.id;
    const text = delta?.type === "text-delta" ? delta.text : event ? "" : textOfContent(token.content);
    if (id && text) this.#text.append(id, text, task);
  }
}

export function toHostedStoppedMessage({ id, text }: TextDraft): StoppedMessage {
  const empty = { tool_calls: [], invalid_tool_calls: [], additional_kwargs: {} };
  return { type: "ai", id, content: text, ...empty, response_metadata: { stopped: true } };
}
