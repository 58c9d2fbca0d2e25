import { type Chat, type UIMessage, useChat } from "@ai-sdk/react";
import type { ChatSyncState } from "agentmatic/ai-sdk/client";
import { useState } from "react";
import { describeFailure, offlineText } from "../public/describe.js";
import { followEnd } from "../public/tab.js";
import { Message, Problem } from "./message.tsx";

export type ConnectedChat = Chat<UIMessage> & { resend(messageId: string): Promise<void> };

const suggestions = ["Refund order 7", "Remember that I prefer email", "What do you know about me?"];

export function Conversation({ chat, sync }: { chat: ConnectedChat; sync: ChatSyncState }) {
  const { messages, status, error, sendMessage, addToolApprovalResponse, regenerate } = useChat({ chat });
  const { isOffline, outbox, failure } = sync;
  const [stopFailure, setStopFailure] = useState<string>();
  const isBusy = status === "submitted" || status === "streaming";
  // A lost connection and a failed answer have texts of their own.
  const refusal = isOffline || failure || error instanceof TypeError ? undefined : error?.message;

  function say(text: string) {
    setStopFailure(undefined);
    void sendMessage({ text });
  }

  function stop() {
    setStopFailure(undefined);
    chat.stop().catch(() => setStopFailure("That did not reach the server. Try it again."));
  }

  return (
    <>
      <main ref={followEnd} aria-live="polite" aria-busy={isBusy && !isOffline}>
        {messages.map((message) => (
          <Message
            key={message.id}
            message={(outbox.get(message.id)?.message as UIMessage | undefined) ?? message}
            delivery={outbox.get(message.id)?.status}
            onDecision={addToolApprovalResponse}
            onResend={() => chat.resend(message.id)}
          />
        ))}
        {failure && !isBusy && (
          <Problem text={describeFailure(failure)} label="Try again" onClick={() => regenerate()} />
        )}
      </main>
      <output>{[isOffline && offlineText, stopFailure ?? refusal].filter(Boolean).join(" ")}</output>
      <nav aria-label="Suggestions">
        {suggestions.map((text) => (
          <button key={text} type="button" onClick={() => say(text)}>
            {text}
          </button>
        ))}
      </nav>
      <form action={(form) => say(String(form.get("text")))}>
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
