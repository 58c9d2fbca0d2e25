// A client of `chatHandler` that needs no build step. With a bundler, use `useChat` and `connectChat` instead.
import { describeTool } from "./describe-tool.js";

const $ = (selector) => document.querySelector(selector);
const create = (tag, properties) => Object.assign(document.createElement(tag), properties);
const chatId = () => localStorage.chatId ?? "first";
// While nothing is pending, the page asks for changes less and less often.
const pollMs = 1000;
const maxPollMs = 60_000;
const offlineText = "The connection was lost. Reconnecting…";
/** The shown tool calls by ID, each with its part and its element. */
const cards = new Map();
const toolStates = {
  "tool-input-available": "input-available",
  "tool-output-available": "output-available",
  "tool-output-error": "output-error",
  "tool-output-denied": "output-denied",
};
let pollTimer;
let shownHistory;
let activeAnswers = 0;
let latestLoad = 0;

async function request(path, body) {
  const headers = { "x-demo-user": $("select").value, "content-type": "application/json" };
  const response = await fetch(`api/chat${path}`, {
    headers,
    method: body ? "POST" : "GET",
    body: JSON.stringify(body),
  });
  // Like `fetch`, this reports an unreachable server as a TypeError.
  if ([502, 503, 504].includes(response.status)) throw new TypeError(offlineText);
  if (!response.ok) throw new Error(await response.text());
  return response;
}

/** The store has the conversation, so this also shows what happened before a reload or in the console. */
async function loadHistory() {
  const load = ++latestLoad;
  const history = await (await request(`/${chatId()}/messages`)).text();
  if ($("output").textContent === offlineText) $("output").textContent = "";
  if (load !== latestLoad || history === shownHistory) return;
  shownHistory = history;
  $("main").replaceChildren();
  cards.clear();
  for (const message of JSON.parse(history)) for (const part of message.parts) showPart(message, part);
}

function showPart(message, part) {
  if (part.type === "text") addLine(message.role, part.text);
  if (!part.toolCallId) return;
  const card = showTool(part);
  if (part.state !== "approval-requested") return;
  const decide = (approved) => () => {
    showTool(Object.assign(part, { state: "approval-responded", approval: { ...part.approval, approved } }));
    if (!message.parts.some(({ state }) => state === "approval-requested")) void send(message);
  };
  card
    .appendChild(create("div", { className: "decision" }))
    .append(
      create("button", { textContent: "Approve", className: "primary", onclick: decide(true) }),
      create("button", { textContent: "Reject", onclick: decide(false) }),
    );
  card.scrollIntoView();
}

/** Adds a tool call's card, or replaces the one with its earlier state. */
function showTool(part) {
  const { name, tone, label, fields } = describeTool(part);
  const [card, header, list] = [create("section", { className: "tool" }), create("header"), create("dl")];
  header.append(
    create("strong", { textContent: name }),
    create("span", { className: `badge ${tone}`, textContent: label }),
  );
  for (const [field, value] of fields)
    list.append(create("dt", { textContent: field }), create("dd", { textContent: value }));
  card.append(header, list);
  const earlier = cards.get(part.toolCallId)?.card;
  if (earlier) earlier.replaceWith(card);
  else $("main").appendChild(card).scrollIntoView();
  cards.set(part.toolCallId, { part, card });
  return card;
}

function addLine(className, textContent) {
  const line = $("main").appendChild(create("p", { className, textContent }));
  line.scrollIntoView();
  return line;
}

/** Posts a message or a decision, and shows the answer as it streams. */
async function send(message) {
  $("main").dataset.busy = ++activeAnswers > 0;
  latestLoad++;
  $("output").textContent = "";
  let isAccepted = false;
  try {
    const { body } = await request("", { id: chatId(), message });
    isAccepted = true;
    let line;
    for await (const event of readEvents(body)) {
      if (event.type === "text-start") line = addLine("assistant", "");
      if (event.type === "text-delta") line.append(event.delta);
      if (event.type in toolStates) showTool({ ...cards.get(event.toolCallId)?.part, ...toToolPart(event) });
      if (event.type === "error") throw new Error(event.errorText);
    }
  } catch (error) {
    showError(error);
    if (!isAccepted && message.role === "user") $("input").value ||= message.parts[0].text;
  }
  $("main").dataset.busy = --activeAnswers > 0;
  shownHistory = undefined;
  await poll();
}

function toToolPart({ type, ...fields }) {
  return { ...fields, state: toolStates[type] };
}

async function* readEvents(body) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (unfinished + chunk.value).split("\n");
    unfinished = lines.pop();
    for (const line of lines) if (line.startsWith("data: {")) yield JSON.parse(line.slice("data: ".length));
  }
}

/** Keeps the page equal to the store, which also shows the rest of an answer after the server has restarted. */
async function poll(delayMs = pollMs) {
  const before = shownHistory;
  if (activeAnswers === 0 && !document.hidden) await loadHistory().catch(showError);
  const isQuiet = shownHistory === before && !isPending() && $("output").textContent !== offlineText;
  const nextMs = isQuiet ? Math.min(2 * delayMs, maxPollMs) : pollMs;
  clearTimeout(pollTimer);
  pollTimer = setTimeout(() => poll(nextMs), nextMs);
}

function isPending() {
  const last = JSON.parse(shownHistory ?? "[]").at(-1);
  return (
    last?.role === "user" || last?.parts.some(({ toolCallId, state }) => toolCallId && !state.startsWith("output-"))
  );
}

function showError(error) {
  $("output").textContent = error instanceof TypeError ? offlineText : error.message;
}

function say(text) {
  addLine("user", text);
  void send({ id: randomId(), role: "user", parts: [{ type: "text", text }] });
}

// `crypto.randomUUID` is missing on plain HTTP, except on this machine.
const randomId = () => crypto.getRandomValues(new Uint32Array(4)).join("-");

$("form").onsubmit = (event) => {
  event.preventDefault();
  say($("input").value);
  $("form").reset();
};
for (const button of $("nav").children) button.onclick = () => say(button.textContent);
$("#stop").onclick = () => request(`/${chatId()}/stop`, {}).then(() => poll(), showError);
$("#new-chat").onclick = () => {
  localStorage.chatId = randomId();
  location.reload();
};
$("select").value = localStorage.user ?? "ada";
$("select").onchange = () => {
  localStorage.user = $("select").value;
  location.reload();
};
void fetch($("a").href).then(({ ok }) => $("a").toggleAttribute("hidden", !ok));
document.onvisibilitychange = () => poll();
void poll();
