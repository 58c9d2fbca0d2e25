/** Sets up a page's chat, and keeps it equal to the stored conversation while it is idle. */
import { AgentmaticError, invalid } from "../../../errors.ts";
import { sleep, systemPorts } from "../../../ports.ts";
import { backoffDelayMs } from "../../../util/backoff.ts";
import { type HistoryUpdate, watchParameter } from "../ui-stream/ui-stream-protocol.ts";
import { approvalsAreAnswered } from "./approvals-are-answered.ts";
import { ChatTransport, chatUrl, requireSuccess } from "./chat-transport.ts";
import { type ChatMessage, mergeHistory } from "./merge-history.ts";
import { PollSchedule } from "./poll-schedule.ts";
import { type Fetch, sendWithRetries, sendWithTimeout } from "./reconnection.ts";

/** Options for `connectChat`. It passes any others, such as `onData` and `onToolCall`, to the chat's constructor. */
export interface ConnectChatOptions {
  /** The chat's ID, as passed to `useChat`. */
  readonly id: string;
  /** The URL of the `chatHandler`. Default: `/api/chat`. */
  readonly api?: string;
  /** Sends the requests, for example with a token. Default: the global `fetch`. */
  readonly fetch?: Fetch;
  /** How often an idle, visible page asks whether the conversation has changed, in milliseconds. Default: 2 seconds. */
  readonly pollMs?: number;
  /**
   * While no answer, decision or background agent is pending, the interval doubles with each poll that finds no change, up to
   * this many milliseconds. Default: `pollMs`.
   */
  readonly maxPollMs?: number;
  /** Disconnects the page when it aborts. An answer in progress continues on the server. */
  readonly signal?: AbortSignal;
}

/** What `connectChat` uses of the AI SDK's `AbstractChat`. */
export interface ConnectableChat {
  readonly status: string;
  messages: unknown[];
  resumeStream(): Promise<void>;
  stop: () => Promise<void>;
}

type Update = HistoryUpdate<ChatMessage>;

const defaultPollMs = 2_000;
const maxBackoffMs = 30_000;
/** Enough to get past a replica that is shutting down. */
const maxRequestRetries = 3;

/**
 * Loads a chat from a `chatHandler`, and returns an instance of your framework's `Chat` class. It resumes an answer in
 * progress, reconnects, and sends approvals and the results of browser tools. While idle, it shows what happens elsewhere:
 * a staff decision, a background agent's progress and result, or another tab's turn. Its `stop()` cancels the answer.
 *
 * Call it in the browser. A framework that also renders the page on a server, as Next.js does, needs it in an effect.
 *
 * @throws `InvalidArgument` for an invalid option, or the handler's error, such as `PermissionDenied`.
 * @example
 * ```ts
 * const chat = await connectChat(Chat, { id: "support" });
 * // In a component:
 * const { messages } = useChat({ chat });
 * ```
 */
export async function connectChat<Class extends new (init: never) => ConnectableChat>(
  ChatClass: Class,
  options: ConnectChatOptions & Omit<ConstructorParameters<Class>[0], "id" | "messages" | "transport">,
): Promise<InstanceType<Class>> {
  if (typeof ChatClass !== "function") throw invalid("Chat", 'must be a class, such as Chat from "@ai-sdk/react"');
  if (typeof options?.id !== "string" || options.id === "") throw invalid("id", "must be the ID of the chat");
  const {
    api = "/api/chat",
    fetch: send = (input, init) => fetch(input, init),
    pollMs = defaultPollMs,
    maxPollMs = pollMs,
    signal = new AbortController().signal,
    ...init
  }: ConnectChatOptions = options;
  if (!Number.isFinite(pollMs) || pollMs <= 0) throw invalid("pollMs", "must be a number of milliseconds above 0");
  if (!Number.isFinite(maxPollMs) || maxPollMs < pollMs)
    throw invalid("maxPollMs", `must be a number of milliseconds of at least pollMs, which is ${pollMs}`);
  for (const name of ["messages", "transport"])
    if (name in init) throw invalid(name, "is set by connectChat; use the options api and fetch instead");

  const request = async (url: string, method: string) => {
    const sendOnce = () => sendWithTimeout(send, url, { method, signal });
    return await requireSuccess(await sendWithRetries(sendOnce, method === "GET" ? maxRequestRetries : 0, signal));
  };
  const load = async (revision = ""): Promise<Update> => {
    const url = chatUrl(api, init.id, "messages");
    const response = await request(`${url}${url.includes("?") ? "&" : "?"}${watchParameter}=${revision}`, "GET");
    return (await response.json()) as Update;
  };
  const first = await load();
  const transport = new ChatTransport(api, send);
  const messages = structuredClone(first.messages);
  const chat = new ChatClass({ sendAutomaticallyWhen: approvalsAreAnswered, ...init, messages, transport } as never);
  const disconnect = chat.stop.bind(chat);
  signal.addEventListener("abort", () => void disconnect(), { once: true });
  // A mere disconnection would be undone by the next poll.
  chat.stop = async () => {
    // A stop that overtook its message would find nothing to cancel.
    await transport.waitForPost();
    await request(chatUrl(api, init.id, "stop"), "POST");
    await disconnect();
  };
  const { onError } = init as { readonly onError?: (error: Error) => void };
  // It rejects only when the signal aborts.
  watchHistory({ chat, transport, load, first, pollMs, maxPollMs, signal, onError }).catch(() => undefined);
  return chat as InstanceType<Class>;
}

interface Watch {
  readonly chat: ConnectableChat;
  readonly transport: ChatTransport;
  readonly load: (revision: string | undefined) => Promise<Update>;
  readonly first: Update;
  readonly pollMs: number;
  readonly maxPollMs: number;
  readonly signal: AbortSignal;
  readonly onError: ((error: Error) => void) | undefined;
}

async function watchHistory(watch: Watch): Promise<never> {
  const { chat, transport, load, first, pollMs, maxPollMs, signal, onError } = watch;
  const schedule = new PollSchedule(pollMs, maxPollMs, first);
  const { timers, random } = systemPorts;
  const isIdle = () => !transport.isBusy && (chat.status === "ready" || chat.status === "error");
  const backoff = { initialMs: pollMs, maxMs: Math.max(pollMs, maxBackoffMs) };
  // A revision describes the page only until that has made a request of its own, even one that failed.
  let applied = { revision: first.revision, requestCount: 0 };
  let lastUpdate = JSON.stringify(first);
  if (first.isAnswering ?? true) await chat.resumeStream();
  for (let failures = 0; ; ) {
    await sleep(timers, failures === 0 ? pollMs : backoffDelayMs(backoff, failures, random), signal);
    const { requestCount } = transport;
    const isPaused = !isIdle() || isHidden();
    if (isPaused || requestCount !== applied.requestCount) schedule.reset();
    if (isPaused || !schedule.tick()) continue;
    try {
      const update = await load(requestCount === applied.requestCount ? applied.revision : undefined);
      failures = 0;
      schedule.record(update);
      if (!update.messages || !isIdle() || transport.requestCount !== requestCount) continue;
      applied = { revision: update.revision, requestCount };
      const hasFailed = chat.status === "error";
      const merged = mergeHistory(chat.messages as ChatMessage[], update.messages, hasFailed);
      if (JSON.stringify(merged) !== JSON.stringify(chat.messages)) chat.messages = merged;
      // The stream of an answer in a long sleep ends at once, so each state is resumed only once.
      const isNew = lastUpdate !== JSON.stringify(update);
      lastUpdate = JSON.stringify(update);
      if (update.isAnswering && (isNew || hasFailed)) await chat.resumeStream();
    } catch (thrown) {
      signal.throwIfAborted();
      // Polling continues after a denial too, because the user may sign in again.
      if (failures++ === 0 && AgentmaticError.is(thrown) && !thrown.retryable) onError?.(thrown);
    }
  }
}

function isHidden(): boolean {
  return (globalThis as { readonly document?: { readonly hidden: boolean } }).document?.hidden === true;
}
