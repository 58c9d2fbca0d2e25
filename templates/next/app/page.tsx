"use client";
import { Chat, type UIMessage } from "@ai-sdk/react";
import { type ChatSyncState, connectChat } from "agentmatic/ai-sdk/client";
import { useEffect, useState } from "react";
import { loadFailureText } from "../public/describe.js";
import { ignoreDoubleClicks, loadWithRetries, openChatId } from "../public/tab.js";
import { type ConnectedChat, Conversation } from "./conversation.tsx";
import { Button, Problem } from "./message.tsx";

export default function Page() {
  const [chat, setChat] = useState<ConnectedChat>();
  const [loadFailure, setLoadFailure] = useState<{ retry(): void }>();
  const [sync, setSync] = useState<ChatSyncState>({ isOffline: false, outbox: new Map(), failure: undefined });

  // An effect runs only in the browser, whereas the top level also runs when the server renders the page.
  useEffect(() => {
    const left = new AbortController();
    const { signal } = left;
    const options = { id: openChatId(), onSyncState: setSync, pollMs: 1000, maxPollMs: 60_000, signal };
    const load = () => connectChat(Chat<UIMessage>, options).then(setChat);
    void loadWithRetries(load, (retry: () => void) => setLoadFailure({ retry }), signal);
    ignoreDoubleClicks(signal);
    return () => left.abort();
  }, []);

  return (
    <>
      <header>
        <h1>Support</h1>
        <button type="button" onClick={() => location.assign(location.pathname)}>
          New chat
        </button>
        <a href="/agents/console" target="_blank" rel="noopener">
          Console
        </a>
      </header>
      {chat && <Conversation chat={chat} sync={sync} />}
      {!chat && loadFailure && (
        <main>
          <Problem text={loadFailureText}>
            <Button label="Try again" onClick={loadFailure.retry} />
          </Problem>
        </main>
      )}
    </>
  );
}
