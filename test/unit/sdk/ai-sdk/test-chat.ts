import {
  AbstractChat,
  type ChatState,
  DefaultChatTransport,
  isToolUIPart,
  lastAssistantMessageIsCompleteWithApprovalResponses,
  type UIMessage,
  validateUIMessages,
} from "ai";
import { approvalsAreAnswered, reconnectingFetch } from "../../../../src/sdk/ai-sdk/client/mod.ts";
import type { FetchHandler } from "../../../../src/server/http/cors.ts";

export const api = "http://localhost/api/chat";

/** The AI SDK's own chat client, which `useChat` wraps, connected directly to a handler. */
export class TestChat extends AbstractChat<UIMessage> {
  /** Loads the history as a page does, and checks it against the AI SDK's schema. */
  static async load(handler: FetchHandler, { reconnects = false } = {}): Promise<TestChat> {
    const messages = (await (await handler(new Request(`${api}/c1/messages`))).json()) as UIMessage[];
    if (messages.length > 0) await validateUIMessages({ messages });
    const state: ChatState<UIMessage> = {
      status: "ready",
      error: undefined,
      messages,
      pushMessage: (message) => void state.messages.push(structuredClone(message)),
      popMessage: () => void state.messages.pop(),
      replaceMessage: (index, message) => void state.messages.splice(index, 1, structuredClone(message)),
      snapshot: (value) => structuredClone(value),
    };
    const send: typeof fetch = (url, init) => handler(new Request(url, init));
    const transport = new DefaultChatTransport({ api, fetch: reconnects ? reconnectingFetch({ fetch: send }) : send });
    return new TestChat({
      id: "c1",
      state,
      transport,
      sendAutomaticallyWhen: reconnects ? approvalsAreAnswered : lastAssistantMessageIsCompleteWithApprovalResponses,
    });
  }

  /** One line per message. Throws the chat's error, if it has one. */
  get transcript(): string[] {
    if (this.error) throw this.error;
    return this.messages.map(({ parts }) => parts.flatMap(describePart).join(" | "));
  }

  async decide(approved: boolean, reason?: string): Promise<void> {
    const part = this.lastMessage!.parts.filter(isToolUIPart).find(({ state }) => state === "approval-requested");
    await this.addToolApprovalResponse({ id: part!.approval!.id, approved, ...(reason && { reason }) });
  }
}

function describePart(part: UIMessage["parts"][number]): string[] {
  if ("preliminary" in part && part.preliminary) return [`${part.type}: ${JSON.stringify(part.output)}`];
  if (isToolUIPart(part)) return [`${part.type}: ${part.output ?? part.state}`];
  if (part.type === "text") return [part.text];
  if (part.type === "reasoning") return [`(${part.text})`];
  if (part.type === "file") return [part.url];
  return part.type === "step-start" ? [] : [part.type];
}
