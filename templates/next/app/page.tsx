"use client";
import { Chat, type UIMessage } from "@ai-sdk/react";
import { connectChat } from "agentmatic/ai-sdk/client";
import { useEffect, useState } from "react";
import { Conversation } from "./conversation.tsx";

export default function Page() {
  const [chat, setChat] = useState<Chat<UIMessage>>();
  const [failure, setFailure] = useState<string>();
  const [isOffline, setOffline] = useState(false);

  // An effect runs only in the browser, whereas the top level also runs when the server renders the page.
  useEffect(() => {
    const left = new AbortController();
    // `connectChat` reconnects by itself. This only watches its requests, to tell the user.
    const send = async (input: string | URL | Request, init?: RequestInit) => {
      const response = await fetch(input, init).catch((error) => {
        if (error instanceof TypeError) setOffline(true);
        throw error;
      });
      setOffline([502, 503, 504].includes(response.status));
      return response;
    };
    const options = { id: localStorage.chatId ?? "first", fetch: send, maxPollMs: 60_000, signal: left.signal };
    connectChat(Chat<UIMessage>, options).then(setChat, (error) => left.signal.aborted || setFailure(error.message));
    return () => left.abort();
  }, []);

  function startNewChat() {
    localStorage.chatId = Date.now();
    location.reload();
  }

  return (
    <>
      <header>
        <h1>Support</h1>
        <button type="button" onClick={startNewChat}>
          New chat
        </button>
        <a href="/agents/console" target="_blank" rel="noopener">
          Console
        </a>
      </header>
      {chat ? <Conversation chat={chat} isOffline={isOffline} /> : <output>{failure}</output>}
    </>
  );
}
