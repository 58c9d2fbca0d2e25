// A client of `chatHandler` that needs no build step. With a bundler, use `useChat` and `connectChat` instead.
import { readAnswer } from "./read-answer.js";
import { randomId } from "./tab.js";

// While nothing is pending, the client asks for changes less and less often.
const pollMs = 1000;
const maxPollMs = 60_000;

/** The store has the conversation, so polling it also shows what happened before a reload, a restart or in the console. */
export class ChatClient {
  /** The stored `messages`, whether the agent `isAnswering`, and the `failure` of its latest answer. */
  history = { messages: [] };
  /** The user's messages and decisions that the history lacks, by message ID: `deciding`, `sending`, `sent` or `unsent`. */
  outbox = new Map();
  isOffline = false;
  /** Why the user's last action had no effect. */
  refusal;
  #id;
  #onChange;
  /** The answer in progress, which is ahead of the history, and the controller of its stream. */
  #draft;
  #stream;
  #posting;
  #polls = 0;
  #timer;

  constructor(id, onChange) {
    this.#id = id;
    this.#onChange = onChange;
  }

  get messages() {
    const stored = this.history.messages;
    const newer = [this.#draft ?? [], ...[...this.outbox.values()].map(({ message }) => message)].flat();
    return [...new Map([...stored, ...newer].map((message) => [message.id, message])).values()];
  }

  say(text) {
    return this.#post({ id: randomId(), role: "user", parts: [{ type: "text", text }] });
  }

  /** The decisions of one step are posted together. */
  decide(messageId, approvalId, approved) {
    const shown = this.messages.find(({ id }) => id === messageId);
    const decision = { state: "approval-responded", approval: { id: approvalId, approved } };
    const parts = shown.parts.map((part) => (part.approval?.id === approvalId ? { ...part, ...decision } : part));
    if (parts.some(({ state }) => state === "approval-requested")) this.#put({ ...shown, parts }, "deciding");
    else void this.#post({ ...shown, parts });
  }

  /** The poll drops a message of which only the response was lost. The server also applies each one only once. */
  async resend(messageId) {
    await this.poll();
    const entry = this.outbox.get(messageId);
    if (entry?.status === "unsent") await this.#post(entry.message);
  }

  /** Repeating the question continues its failed answer, without repeating finished calls. */
  retry() {
    return this.#act("", { id: this.#id, message: this.history.messages.findLast(({ role }) => role === "user") });
  }

  async stop() {
    // A stop that overtook its message would find nothing to cancel.
    await this.#posting;
    await this.#act(`/${encodeURIComponent(this.#id)}/stop`, {});
  }

  async poll(delayMs = pollMs) {
    const number = ++this.#polls;
    const path = `/${encodeURIComponent(this.#id)}/messages?watch=${this.history.revision ?? ""}`;
    const update = await this.#request(path, { signal: AbortSignal.timeout(15_000) }).then(readJson, () => undefined);
    if (number !== this.#polls) return;
    if (update) this.#apply(update);
    this.#onChange();
    const isQuiet = !update?.messages && !this.history.isPending && !this.isOffline;
    const nextMs = isQuiet ? Math.min(2 * delayMs, maxPollMs) : pollMs;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => document.hidden || this.poll(nextMs), nextMs);
  }

  #apply(update) {
    if (update.messages) this.history = update;
    for (const [id, { message, status }] of this.outbox)
      if (status === "sent" || !isMissing(message, this.history.messages)) this.outbox.delete(id);
    if (!this.history.isAnswering) this.#leaveAnswer();
    else if (!this.#stream) void this.#followAnswer();
  }

  /** The stream starts at the answer's first word. If it breaks, a later poll opens another. */
  async #followAnswer() {
    const stream = new AbortController();
    this.#stream = stream;
    try {
      const { body } = await this.#request(`/${encodeURIComponent(this.#id)}/stream`, { signal: stream.signal });
      for await (this.#draft of body ? readAnswer(body) : []) this.#onChange();
    } catch {
      // The poll below reports a lost connection.
    }
    if (stream.signal.aborted) return;
    await this.poll();
    if (this.#stream === stream) this.#stream = undefined;
  }

  #leaveAnswer() {
    this.#stream?.abort();
    this.#stream = this.#draft = undefined;
  }

  async #post(message) {
    this.#put(message, "sending");
    this.#posting = this.#act("", { id: this.#id, message }, (isAccepted) => {
      if (this.outbox.has(message.id)) this.#put(message, isAccepted ? "sent" : "unsent");
    });
    await this.#posting;
  }

  #put(message, status) {
    this.outbox.set(message.id, { message, status });
    this.#onChange();
  }

  /** Posts one of the user's actions. Its effect is read from the history, so the response's stream is not needed. */
  async #act(path, body, onSettled) {
    this.refusal = undefined;
    const init = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
    const response = await this.#request(path, init).catch(() => undefined);
    void response?.body?.cancel();
    if (!response && !onSettled) this.refusal ??= "That did not reach the server. Try it again.";
    onSettled?.(response !== undefined);
    await this.poll();
  }

  /** Rejects unless the request succeeds, and records why. */
  async #request(path, init) {
    const response = await fetch(`api/chat${path}`, init).catch((error) => {
      this.isOffline ||= error.name !== "AbortError";
      throw error;
    });
    this.isOffline = [502, 503, 504].includes(response.status);
    if (response.ok) return response;
    const reason = (await readJson(response))?.error?.message ?? `The server answered with status ${response.status}.`;
    if (!this.isOffline) this.refusal = reason;
    throw new Error(reason);
  }
}

const readJson = (response) => response.json().catch(() => undefined);

/** Whether the history lacks a user's message, or still asks for a decision that an assistant message has. */
function isMissing({ id, role, parts }, history) {
  const stored = history.find((message) => message.id === id);
  if (role === "user") return !stored;
  const decided = parts.filter(({ state }) => state === "approval-responded").map(({ approval }) => approval.id);
  return stored?.parts.some(({ state, approval }) => state === "approval-requested" && decided.includes(approval.id));
}
