/** The transport of `connectChat`. It has the shape of the AI SDK's `ChatTransport`, on which this package does not depend. */

import { AgentmaticError, type ErrorCode } from "../../../errors.ts";
import { readServerEvents } from "../../../util/read-server-events.ts";
import {
  findPosted,
  reconnectHeader,
  resentByField,
  type UIChunk,
  watchingClient,
} from "../ui-stream/ui-stream-protocol.ts";
import type { ChatMessage } from "./merge-history.ts";
import { reconnectingFetch } from "./reconnecting-fetch.ts";
import { type Fetch, sendWithTimeout, silenceMs } from "./reconnection.ts";
import type { SyncTracker } from "./sync-tracker.ts";

interface RequestOptions {
  readonly chatId: string;
  readonly abortSignal?: AbortSignal | undefined;
  readonly headers?: Record<string, string> | Headers | undefined;
}

interface SendOptions extends RequestOptions {
  readonly messages: readonly unknown[];
  readonly trigger: string;
  readonly messageId: string | undefined;
  readonly body?: object | undefined;
}

/** A post's timeout allows for an upload at 10 kB/s. */
const uploadCharsPerMs = 10;

export class ChatTransport {
  /** The handler sends a resumed answer from its start. */
  readonly resumeStreamIsReplay = true;
  readonly #api: string;
  readonly #fetch: Fetch;
  readonly #tracker: SyncTracker;
  readonly #resend: (messageId: string) => Promise<unknown>;
  #requests = 0;
  #open = 0;
  #posting: Promise<unknown> | undefined;
  /** The latest post of decisions. */
  #deciding: Promise<unknown> | undefined;
  #resuming: Promise<unknown> | undefined;

  /** @param resend Posts an unsent message through the chat, and resolves once the server has accepted or rejected it. */
  constructor(api: string, fetch: Fetch, tracker: SyncTracker, resend: (messageId: string) => Promise<unknown>) {
    this.#api = api;
    this.#resend = resend;
    this.#fetch = reconnectingFetch({
      fetch(url, init) {
        const uploadMs = String(init?.body ?? "").length / uploadCharsPerMs;
        return sendWithTimeout(fetch, String(url), { ...init, signal: init!.signal! }, silenceMs + uploadMs);
      },
    });
    this.#tracker = tracker;
  }

  /** A history that was requested before the latest request may be older than what the page shows. */
  get requestCount(): number {
    return this.#requests;
  }

  /** The chat's own status cannot tell, because the first of two overlapping responses sets it to `ready`. */
  get isBusy(): boolean {
    return this.#open > 0;
  }

  /** Resolves once the server has accepted or rejected every post so far. */
  async waitForPost(): Promise<void> {
    await this.#posting;
  }

  /** Like `waitForPost`, but not for the messages, which may themselves be waiting for the decisions. */
  async waitForDecisions(): Promise<void> {
    await this.#deciding?.catch(() => undefined);
  }

  /** Resolves once the latest request for the answer in progress has a response, or has failed. */
  async waitForResume(): Promise<void> {
    await this.#resuming;
  }

  async sendMessages(options: SendOptions): Promise<ReadableStream<UIChunk>> {
    const { chatId: id, messageId, headers = {}, body: fields = {} } = options;
    const { outbox, isOffline } = this.#tracker.state;
    const failedQuestion = this.#findFailedQuestion(options);
    // Resending the question continues a failed answer. Unlike a regeneration, it cannot replace one that another tab has continued.
    const trigger = failedQuestion ? "submit-message" : options.trigger;
    const message = failedQuestion ?? (findPosted(options.messages, trigger, messageId) as ChatMessage);
    // The history cannot tell whether an edit or a regeneration has arrived, so those are never sent again.
    const isResendable =
      options.trigger === "submit-message" && (message?.role === "assistant" || messageId === undefined);
    const decisionIds = isResendable && message?.role === "user" ? this.#tracker.listDecisions() : [];
    const isDelayed = outbox.has(message?.id) || (isResendable && isOffline) || decisionIds.length > 0;
    const resentBy = isDelayed ? this.#tracker.viewer : undefined;
    const body = JSON.stringify({ ...fields, id, messages: [message], trigger, messageId, [resentByField]: resentBy });
    const post = () => this.#request(this.#api, options, { method: "POST", body });
    this.#tracker.recordNewPost();
    const posting = decisionIds.length > 0 ? this.#sendDecisions(decisionIds).then(post) : post();
    this.#posting = Promise.allSettled([this.#posting, posting]).then(() => undefined);
    if (message?.role === "assistant") this.#deciding = posting;
    if (isResendable && message) this.#tracker.recordPost(message, { headers, body: fields }, posting);
    const chunks = await posting;
    this.#tracker.recordAcceptance(message.id);
    if (!chunks) throw new AgentmaticError("Internal", `${this.#api} sent no answer. Check that it is a chatHandler.`);
    return chunks;
  }

  async reconnectToStream(options: RequestOptions): Promise<ReadableStream<UIChunk> | null> {
    const position = this.#requests + 1;
    const resuming = this.#request(chatUrl(this.#api, options.chatId, "stream"), options, { method: "GET" });
    this.#resuming = resuming.catch(() => undefined);
    const chunks = await resuming;
    if (this.#requests === position) return chunks;
    // The user has sent a message meanwhile, and its response takes over.
    await chunks?.cancel();
    return null;
  }

  /** A new message withdraws the requests that are still open, so it must not overtake their decisions. Throws if one may yet arrive. */
  async #sendDecisions(messageIds: readonly string[]): Promise<void> {
    for (const id of messageIds) {
      await this.#resend(id);
      await this.#deciding?.catch((thrown: unknown) => {
        const isRefused = AgentmaticError.is(thrown, "Conflict", "InvalidArgument", "PermissionDenied");
        if (!isRefused && this.#tracker.state.outbox.has(id)) throw thrown;
      });
    }
  }

  /** If the latest answer has failed, returns its question for `regenerate()`, skipping any unsent messages that follow it. */
  #findFailedQuestion({ trigger, messageId, messages }: SendOptions): ChatMessage | undefined {
    const { failure, outbox } = this.#tracker.state;
    if (!failure || trigger !== "regenerate-message" || messageId !== undefined) return undefined;
    return (messages as readonly ChatMessage[]).findLast(({ id, role }) => role === "user" && !outbox.has(id));
  }

  async #request(url: string, options: RequestOptions, init: RequestInit): Promise<ReadableStream<UIChunk> | null> {
    const headers = new Headers(options.headers);
    headers.set(reconnectHeader, watchingClient);
    if (init.body) headers.set("content-type", "application/json");
    const cancelled = new AbortController();
    const signal = options.abortSignal ? AbortSignal.any([options.abortSignal, cancelled.signal]) : cancelled.signal;
    signal.throwIfAborted();
    this.#requests++;
    this.#open++;
    signal.addEventListener("abort", () => this.#open--, { once: true });
    try {
      const response = await requireSuccess(await this.#fetch(url, { ...init, headers, signal }));
      if (response.status !== 204 && response.body) return toChunkStream(response.body, () => cancelled.abort());
      cancelled.abort();
      return null;
    } catch (thrown) {
      cancelled.abort();
      throw thrown;
    }
  }
}

/** Adds a chat's route to the handler's URL, which may be relative or have a query. */
export function chatUrl(api: string, chatId: string, route: string): string {
  return api.replace(/\/?(?=[?#]|$)/, () => `/${encodeURIComponent(chatId)}/${route}`);
}

/** Throws the handler's error, or `Unavailable` for a failure of something in front of it. */
export async function requireSuccess(response: Response): Promise<Response> {
  if (response.ok) return response;
  const body = (await response.json().catch(() => null)) as { error?: { code?: ErrorCode; message?: string } } | null;
  const { code = "Unavailable", message = `The chat request failed with HTTP status ${response.status}.` } =
    body?.error ?? {};
  throw new AgentmaticError(code, message);
}

function toChunkStream(body: NonNullable<Response["body"]>, onEnd: () => void): ReadableStream<UIChunk> {
  // `reconnectingFetch` detects silence, and passes on no heartbeats.
  const events = readServerEvents(body);
  return new ReadableStream<UIChunk>({
    async pull(controller) {
      try {
        for (let next = await events.next(); !next.done; next = await events.next()) {
          const { data = "[DONE]" } = next.value;
          if (data !== "[DONE]") return controller.enqueue(JSON.parse(data) as UIChunk);
        }
        controller.close();
      } catch (thrown) {
        controller.error(thrown);
      }
      onEnd();
    },
    cancel: onEnd,
  });
}
