// Draws the chat, and passes the user's actions to its client.
import { connectChat } from "./agentmatic-client.js";
import { describeFailure, describeStatus, describeTool, loadFailureText } from "./describe.js";
import { listRows } from "./list-rows.js";
import { PlainChat } from "./plain-chat.js";
import { followEnd, ignoreDoubleClicks, loadWithRetries, openChatId } from "./tab.js";

const $ = (selector) => document.querySelector(selector);
let chat;
let sync = { isOffline: false, outbox: new Map() };
let stopState;

function render() {
  if (!chat) return;
  const isBusy = chat.status === "streaming";
  const { sent, unsent } = listRows(chat.messages, sync, isBusy);
  const retry = drawButton("Try again", "", () => chat.regenerate());
  const failure = sync.failure && !isBusy ? [drawProblem(describeFailure(sync.failure), retry)] : [];
  const rows = [...sent.flatMap(drawMessage), ...failure, ...unsent.flatMap(drawMessage)];
  // An unchanged row stays, and so keeps its focus and its selected text.
  const list = $("main");
  for (const [index, row] of rows.entries()) {
    const shown = list.children[index];
    if (!shown) list.append(row);
    else if (!shown.isEqualNode(row)) shown.replaceWith(row);
  }
  while (list.children.length > rows.length) list.lastChild.remove();
  list.ariaBusy = isBusy && !sync.isOffline;
  if (stopState === "failed" && !isBusy && !sync.isPending) stopState = undefined;
  $("output").textContent = describeStatus(sync, chat.error, stopState);
}

function drawMessage({ message, delivery, note }) {
  const rows = message.parts.flatMap((part) => drawPart(message, part, delivery));
  if (message.role === "user" && delivery === "unsent")
    rows.push(drawProblem("Not sent.", ...drawUnsentButtons(message)));
  return note ? [...rows, create("p", "note", note)] : rows;
}

function drawPart(message, part, delivery) {
  if (part.toolCallId) return drawTool(message, part, delivery);
  if (part.type !== "text" || !part.text.trim()) return [];
  return create("p", message.role === "user" ? `user ${delivery ?? ""}` : "assistant", part.text);
}

function drawTool(message, part, delivery) {
  const { name, tone, label, fields, isUnsent } = describeTool(part, message, delivery);
  const header = create("header", "", create("strong", "", name), create("span", `badge ${tone}`, label));
  const terms = fields.flatMap(([field, value]) => [create("dt", "", field), create("dd", "", value)]);
  const button = (text, className, action) => drawButton(text, className, action, part.approval.id);
  const decide = (approved) => () => chat.addToolApprovalResponse({ id: part.approval.id, approved });
  const buttons = isUnsent ? drawUnsentButtons(message) : [];
  if (part.state === "approval-requested")
    buttons.push(button("Approve", "primary", decide(true)), button("Reject", "", decide(false)));
  return create("section", "tool", header, create("dl", "", ...terms), create("div", "decision", ...buttons));
}

function drawUnsentButtons({ id }) {
  return [drawButton("Resend", "", () => chat.resend(id), id), drawButton("Discard", "", () => chat.discard(id), id)];
}

function drawProblem(text, ...buttons) {
  return create("div", "problem", create("span", "", text), ...buttons);
}

/** `value` names what the button acts on, so that `render` does not mistake it for another. */
function drawButton(text, className, action, value = "") {
  return Object.assign(create("button", className, text), { value, onclick: action });
}

function create(tag, className, ...children) {
  const element = Object.assign(document.createElement(tag), { className });
  element.append(...children);
  return element;
}

function say(text) {
  stopState = undefined;
  if (text.trim()) void chat.sendMessage({ parts: [{ type: "text", text }] });
}

async function stop() {
  stopState = "stopping";
  render();
  stopState = await chat.stop().catch(() => "failed");
  render();
}

async function connect() {
  const options = { id: openChatId(), api: "api/chat", pollMs: 1000, maxPollMs: 60_000, onSyncState, onChange: render };
  chat = await connectChat(PlainChat, options);
  for (const button of document.querySelectorAll("button")) button.disabled = false;
  render();
}

function onSyncState(state) {
  sync = state;
  render();
}

$("form").onsubmit = (event) => {
  event.preventDefault();
  say($("input").value);
  $("form").reset();
};
for (const button of $("nav").children) button.onclick = () => say(button.textContent);
$("#stop").onclick = stop;
$("#new-chat").onclick = () => location.assign(location.pathname);
void fetch($("a").href).then(({ ok }) => $("a").toggleAttribute("hidden", !ok));
ignoreDoubleClicks();
followEnd($("main"));
void loadWithRetries(connect, (retry) =>
  $("main").replaceChildren(drawProblem(loadFailureText, drawButton("Try again", "", retry))),
);
