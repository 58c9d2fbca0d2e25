// A page with an attachment, a browser tool and an approval, on the client that `useChat` wraps.
import * as ai from "ai";
import { turnFetch } from "../../../../src/sdk/ai-sdk/client/mod.ts";

const cart = [];
const errors = [];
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
const chat = new ai.AbstractChat({
  state,
  transport: new ai.DefaultChatTransport({ fetch: turnFetch() }),
  sendAutomaticallyWhen: ({ messages }) =>
    ai.lastAssistantMessageIsCompleteWithToolCalls({ messages }) ||
    ai.lastAssistantMessageIsCompleteWithApprovalResponses({ messages }),
  onError: ({ message }) => errors.push(message),
  onToolCall({ toolCall: { toolName: tool, toolCallId } }) {
    if (tool === "addToCart") void chat.addToolOutput({ tool, toolCallId, output: cart.push("item") });
  },
});

const findQuestion = () => state.messages.at(-1)?.parts.find((part) => part.state === "approval-requested");

function render() {
  const view = { status: state.status, cart, errors, messages: state.messages };
  // IDs are random, and the attachment is long.
  const shorten = (key, value) => (key === "id" ? undefined : key === "url" ? value.length : value);
  document.querySelector("pre").textContent = JSON.stringify(view, shorten);
  document.querySelector("#approve").disabled = !findQuestion() || state.status !== "ready";
  return true;
}

document.body.innerHTML =
  '<input type="file"><button id="send">Send</button><button id="approve">Approve</button><pre></pre>';
document.querySelector("#send").onclick = () =>
  chat.sendMessage({ text: "Buy these", files: document.querySelector("input").files });
document.querySelector("#approve").onclick = () =>
  chat.addToolApprovalResponse({ id: findQuestion().approval.id, approved: true });
render();
