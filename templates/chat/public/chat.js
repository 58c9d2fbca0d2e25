// Draws the chat, and passes the user's actions to its client.
import { ChatClient } from "./chat-client.js";
import { describeFailure, describeTool, offlineText } from "./describe.js";
import { followEnd, openChatId } from "./tab.js";

const $ = (selector) => document.querySelector(selector);
const chat = new ChatClient(openChatId(), render);

function render() {
  const { isAnswering = false, failure } = chat.history;
  const rows = chat.messages.flatMap((message) => message.parts.flatMap((part) => drawPart(message, part)));
  if (failure) rows.push(drawProblem(describeFailure(failure), "Try again", () => chat.retry()));
  // An unchanged row stays, and so keeps its focus and its selected text.
  const list = $("main");
  for (const [index, row] of rows.entries()) {
    const shown = list.children[index];
    if (!shown) list.append(row);
    else if (!shown.isEqualNode(row)) shown.replaceWith(row);
  }
  while (list.children.length > rows.length) list.lastChild.remove();
  list.ariaBusy = isAnswering && !chat.isOffline;
  $("output").textContent = [chat.isOffline && offlineText, chat.refusal].filter(Boolean).join(" ");
}

function drawPart(message, part) {
  const delivery = chat.outbox.get(message.id)?.status;
  if (part.toolCallId) return drawTool(message, part, delivery);
  if (part.type !== "text") return [];
  if (message.role !== "user") return create("p", "assistant", part.text);
  const line = create("p", `user ${delivery ?? ""}`, part.text);
  if (delivery !== "unsent") return line;
  return [line, drawProblem("Not sent.", "Resend", () => chat.resend(message.id), message.id)];
}

function drawTool(message, part, delivery) {
  const { name, tone, label, fields, isUnsent } = describeTool(part, message, delivery);
  const header = create("header", "", create("strong", "", name), create("span", `badge ${tone}`, label));
  const terms = fields.flatMap(([field, value]) => [create("dt", "", field), create("dd", "", value)]);
  const button = (text, className, action) => drawButton(text, className, action, part.approval.id);
  const decide = (approved) => () => chat.decide(message.id, part.approval.id, approved);
  const buttons = isUnsent ? [button("Resend", "", () => chat.resend(message.id))] : [];
  if (part.state === "approval-requested")
    buttons.push(button("Approve", "primary", decide(true)), button("Reject", "", decide(false)));
  return create("section", "tool", header, create("dl", "", ...terms), create("div", "decision", ...buttons));
}

function drawProblem(text, label, action, id) {
  return create("div", "problem", create("span", "", text), drawButton(label, "", action, id));
}

/** `value` names what the button acts on, so that `render` does not mistake it for another. */
function drawButton(text, className, action, value = "") {
  // The second click of a double click could land on the button of the next call.
  return Object.assign(create("button", className, text), { value, onclick: ({ detail }) => detail > 1 || action() });
}

function create(tag, className, ...children) {
  const element = Object.assign(document.createElement(tag), { className });
  element.append(...children);
  return element;
}

$("form").onsubmit = (event) => {
  event.preventDefault();
  void chat.say($("input").value);
  $("form").reset();
};
for (const button of $("nav").children) button.onclick = () => chat.say(button.textContent);
$("#stop").onclick = () => chat.stop();
$("#new-chat").onclick = () => location.assign(location.pathname);
void fetch($("a").href).then(({ ok }) => $("a").toggleAttribute("hidden", !ok));
document.onvisibilitychange = () => chat.poll();
followEnd($("main"));
void chat.poll();
