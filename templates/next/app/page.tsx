"use client";
import { Chat, type UIMessage } from "@ai-sdk/react";
import { type ChatSyncState, connectChat } from "agentmatic/ai-sdk/client";
import { useEffect, useState } from "react";
import { openChatId } from "../public/tab.js";
import { type ConnectedChat, Conversation } from "./conversation.tsx";

export default function Page() {
  const [chat, setChat] = useState<ConnectedChat>();
  const [failure, setFailure] = useState<string>();
  const [sync, setSync] = useState<ChatSyncState>({ isOffline: false, outbox: new Map(), failure: undefined });

  // An effect runs only in the browser, whereas the top level also runs when the server renders the page.
  useEffect(() => {
    const left = new AbortController();
    const options = { id: openChatId(), onSyncState: setSync, maxPollMs: 60_000, signal: left.signal };
    connectChat(Chat<UIMessage>, options).then(
      setChat,
      (error) => left.signal.aborted || setFailure(`The chat did not load: ${error.message}`),
    );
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
      {chat ? <Conversation chat={chat} sync={sync} /> : <output>{failure}</output>}
    </>
  );
}
