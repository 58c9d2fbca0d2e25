import { type Chat, type UIMessage, useChat } from "@ai-sdk/react";
import { useEffect, useRef } from "react";
import { ToolCard } from "./tool-card.tsx";

const suggestions = ["Refund order 7", "Remember that I prefer email", "What do you know about me?"];

export function Conversation({ chat, isOffline }: { chat: Chat<UIMessage>; isOffline: boolean }) {
  const { messages, status, error, sendMessage, addToolApprovalResponse, stop } = useChat({ chat });
  const list = useRef<HTMLElement>(null);
  useEffect(() => {
    if (messages.length > 0) list.current?.lastElementChild?.scrollIntoView();
  }, [messages]);

  function renderPart({ id, role }: UIMessage, part: UIMessage["parts"][number], index: number) {
    if (part.type === "text") {
      return (
        <p key={`${id}/${index}`} className={role}>
          {part.text}
        </p>
      );
    }
    return "toolCallId" in part && <ToolCard key={part.toolCallId} part={part} onDecision={addToolApprovalResponse} />;
  }

  return (
    <>
      <main ref={list} aria-live="polite" data-busy={status === "submitted" || status === "streaming"}>
        {messages.flatMap((message) => message.parts.map((part, index) => renderPart(message, part, index)))}
      </main>
      <output>{isOffline ? "The connection was lost. Reconnecting…" : error?.message}</output>
      <nav aria-label="Suggestions">
        {suggestions.map((text) => (
          <button key={text} type="button" onClick={() => sendMessage({ text })}>
            {text}
          </button>
        ))}
      </nav>
      <form action={(form) => void sendMessage({ text: String(form.get("text")) })}>
        <input name="text" aria-label="Message" placeholder="Write a message" autoComplete="off" required />
        <button type="submit" className="primary">
          Send
        </button>
        <button type="button" onClick={stop}>
          Stop
        </button>
      </form>
    </>
  );
}
