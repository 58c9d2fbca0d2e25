// A chat on either `useStream` hook. The query string gives the protocol, the API's URL, the graph and a thread to open.
import { useStream as useStreamV1 } from "@langchain/langgraph-sdk/react";
import { useStream as useStreamV2 } from "@langchain/react";
import { createElement as h, useState } from "react";
import { createRoot } from "react-dom/client";

const query = new URLSearchParams(location.search);
const isV1 = query.get("protocol") === "v1";
const useStream = isV1 ? useStreamV1 : useStreamV2;

function Chat() {
  const [text, setText] = useState("");
  const [threadId, onThreadId] = useState(query.get("thread"));
  const stream = useStream({
    apiUrl: query.get("api"),
    apiKey: "key-of-ada",
    assistantId: query.get("graph") ?? "chat",
    threadId,
    onThreadId,
  });
  const view = {
    messages: stream.messages.map((message) => `${message.type}: ${message.text ?? message.content}`),
    question: stream.interrupt?.value,
    error: stream.error ? String(stream.error.message ?? stream.error) : undefined,
    isLoading: stream.isLoading,
  };
  function send() {
    if (!view.question) return stream.submit({ messages: [{ type: "human", content: text }] });
    if (isV1) return stream.submit(undefined, { command: { resume: text } });
    // A reopened page shows the question before its replay arrives. Until then, `respond` throws without the ID.
    return stream.respond(text, { interruptId: stream.interrupt.id });
  }
  return h(
    "main",
    null,
    h("input", { value: text, onChange: (event) => setText(event.target.value) }),
    h("button", { type: "button", onClick: send }, "Send"),
    h("code", null, threadId),
    h("pre", null, JSON.stringify(view)),
  );
}

createRoot(document.querySelector("div")).render(h(Chat));
