// A page like tools/langgraph-clients/chat-page.js on the client that `useChat` wraps.
import { AbstractChat, DefaultChatTransport } from "ai";
import { reconnectingFetch } from "../../../../src/sdk/ai-sdk/client/mod.ts";

const api = new URLSearchParams(location.search).get("api");
const fields = {
  status: "ready",
  messages: [],
  snapshot: (value) => structuredClone(value),
  pushMessage(message) {
    this.messages = [...this.messages, message];
  },
  replaceMessage(index, message) {
    this.messages = this.messages.with(index, message);
  },
};
const state = new Proxy(fields, { set: (...change) => Reflect.set(...change) && render() });
const chat = new AbstractChat({ state, transport: new DefaultChatTransport({ api, fetch: reconnectingFetch() }) });

function render() {
  const messages = state.messages.map(
    ({ role, parts }) => `${role === "user" ? "human" : "ai"}: ${parts.map(({ text }) => text).join("")}`,
  );
  document.querySelector("pre").textContent = JSON.stringify({
    messages,
    isLoading: state.status !== "ready",
    error: state.error?.message,
  });
  return true;
}

document.body.innerHTML = "<input><button>Send</button><pre></pre>";
document.querySelector("button").onclick = () => chat.sendMessage({ text: document.querySelector("input").value });
render();
