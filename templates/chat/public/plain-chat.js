// Stands in for the AI SDK's `Chat` class, which needs a bundler. `connectChat` adds the history, the outbox and reconnection.
import { applyChunk } from "./apply-chunk.js";
import { randomId } from "./tab.js";

export class PlainChat {
  error;
  #id;
  #messages;
  #transport;
  #onChange;
  /** The controllers of the open responses. A message that is sent during an answer opens a second one. */
  #responses = new Set();

  constructor({ id, messages, transport, onChange }) {
    this.#id = id;
    this.#messages = messages;
    this.#transport = transport;
    this.#onChange = onChange;
  }

  get status() {
    if (this.#responses.size > 0) return "streaming";
    return this.error ? "error" : "ready";
  }

  get messages() {
    return this.#messages;
  }

  set messages(messages) {
    this.#messages = messages;
    this.#onChange();
  }

  /** Without a message, it posts the user's decisions. */
  sendMessage(message, options) {
    if (!message) return this.#postDecisions(this.messages.findLast(({ parts }) => parts.some(isDecided)));
    this.#put({ id: randomId(), role: "user", ...message });
    return this.#post({ trigger: "submit-message", ...options });
  }

  /** The decisions of one step are posted together. */
  addToolApprovalResponse({ id, approved }) {
    const asking = this.messages.find(({ parts }) => parts.some((part) => part.approval?.id === id));
    const decision = { state: "approval-responded", approval: { id, approved } };
    const parts = asking.parts.map((part) => (part.approval?.id === id ? { ...part, ...decision } : part));
    this.#put({ ...asking, parts });
    if (!parts.some(({ state }) => state === "approval-requested")) void this.#postDecisions({ ...asking, parts });
  }

  /** Continues a failed answer, without repeating its finished calls. */
  regenerate() {
    return this.#post({ trigger: "regenerate-message" });
  }

  resumeStream() {
    return this.#read(async (request) => {
      const chunks = await this.#transport.reconnectToStream(request);
      if (chunks) this.clearError();
      return chunks;
    });
  }

  /** This only disconnects. `connectChat` makes it cancel the answer on the server first. */
  stop() {
    for (const response of this.#responses) response.abort();
  }

  clearError() {
    this.error = undefined;
    this.#onChange();
  }

  #postDecisions(answer) {
    return this.#post({ trigger: "submit-message", messageId: answer.id }, structuredClone(answer));
  }

  #post(options, answer) {
    this.error = undefined;
    const send = (request) => this.#transport.sendMessages({ ...request, ...options, messages: this.messages });
    return this.#read(send, answer);
  }

  /** The response to a decision continues `answer`. Any other response has its answer from the first word. */
  async #read(send, answer = { role: "assistant", parts: [] }) {
    const response = new AbortController();
    this.#responses.add(response);
    this.#onChange();
    try {
      const reader = (await send({ chatId: this.#id, abortSignal: response.signal }))?.getReader();
      for (let next = await reader?.read(); next && !next.done; next = await reader.read()) {
        applyChunk(answer, next.value);
        // A new answer takes its place at once, so that it stays above a message that is sent before its first word.
        const isNew = answer.id && !this.messages.some(({ id }) => id === answer.id);
        if (isNew || answer.parts.length > 0) this.#put(answer);
      }
    } catch (error) {
      if (!response.signal.aborted) this.error = error;
    }
    response.abort();
    this.#responses.delete(response);
    this.#onChange();
  }

  #put(message) {
    const index = this.messages.findIndex(({ id }) => id === message.id);
    this.messages = index < 0 ? [...this.messages, message] : this.messages.with(index, message);
  }
}

const isDecided = ({ state }) => state === "approval-responded";
