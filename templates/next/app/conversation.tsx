import { type Chat, type UIMessage, useChat } from "@ai-sdk/react";
import type { ChatSyncState } from "agentmatic/ai-sdk/client";
import { type SubmitEvent, useState } from "react";
import { describeFailure, describeStatus } from "../public/describe.js";
import { listRows } from "../public/list-rows.js";
import { followEnd } from "../public/tab.js";
import { Button, Message, type MessageProps, Problem } from "./message.tsx";

export type ConnectedChat = Chat<UIMessage> & {
  resend(messageId: string): Promise<void>;
  discard(messageId: string): void;
};
type Row = Pick<MessageProps, "message" | "delivery" | "note">;

const suggestions = ["Refund order 7", "Remember that I prefer email", "What do you know about me?"];

export function Conversation({ chat, sync }: { chat: ConnectedChat; sync: ChatSyncState }) {
  const { messages, status, error, sendMessage, addToolApprovalResponse, regenerate } = useChat({ chat });
  const { isOffline, isPending, failure } = sync;
  const [stopState, setStopState] = useState<"stopping" | "failed">();
  const isBusy = status === "submitted" || status === "streaming";
  if (stopState === "failed" && !isBusy && !isPending) setStopState(undefined);
  const { sent, unsent } = listRows(messages, sync, isBusy);

  function say(text: string) {
    setStopState(undefined);
    if (text.trim()) void sendMessage({ text });
  }

  function submit(event: SubmitEvent<HTMLFormElement>) {
    event.preventDefault();
    say(String(new FormData(event.currentTarget).get("text")));
    event.currentTarget.reset();
  }

  function stop() {
    setStopState("stopping");
    chat.stop().then(
      () => setStopState(undefined),
      () => setStopState("failed"),
    );
  }

  function renderRow(row: Row) {
    const { id } = row.message;
    const unsentButtons = (
      <>
        <Button label="Resend" onClick={() => chat.resend(id)} />
        <Button label="Discard" onClick={() => chat.discard(id)} />
      </>
    );
    return <Message key={id} {...row} onDecision={addToolApprovalResponse} unsentButtons={unsentButtons} />;
  }

  return (
    <>
      <main ref={followEnd} aria-live="polite" aria-busy={isBusy && !isOffline}>
        {sent.map(renderRow)}
        {failure && !isBusy && (
          <Problem text={describeFailure(failure)}>
            <Button label="Try again" onClick={() => regenerate()} />
          </Problem>
        )}
        {unsent.map(renderRow)}
      </main>
      <output>{describeStatus(sync, error, stopState)}</output>
      <nav aria-label="Suggestions">
        {suggestions.map((text) => (
          <Button key={text} label={text} onClick={() => say(text)} />
        ))}
      </nav>
      <form onSubmit={submit}>
        <input name="text" aria-label="Message" placeholder="Write a message" autoComplete="off" />
        <button type="submit" className="primary">
          Send
        </button>
        <Button label="Stop" onClick={stop} />
      </form>
    </>
  );
}
