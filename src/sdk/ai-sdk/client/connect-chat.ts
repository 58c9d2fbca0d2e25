/** Sets up a page's chat: its transport, its history, and how it stops and resends. */
import { invalid } from "../../../errors.ts";
import { systemPorts } from "../../../ports.ts";
import { orTimeout } from "../../../util/stream-keepalive.ts";
import { watchParameter } from "../ui-stream/ui-stream-protocol.ts";
import { approvalsAreAnswered } from "./approvals-are-answered.ts";
import { ChatTransport, chatUrl, requireSuccess } from "./chat-transport.ts";
import { mergeHistory } from "./merge-history.ts";
import { findLocalStorage, OutboxStorage, type WebStorage } from "./outbox-storage.ts";
import { type Fetch, sendWithRetries, sendWithTimeout, silenceMs, timedOutError } from "./reconnection.ts";
import { type ChatSyncState, SyncTracker } from "./sync-tracker.ts";
import { discard, resend } from "./unsent-posts.ts";
import { type ConnectableChat, type Connection, type Update, watchHistory } from "./watch-history.ts";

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
  /**
   * Keeps unsent messages and decisions across a reload, for each user and chat. `null` keeps none. Default: `localStorage` if
   * you pass `onSyncState`, because any other page would show a restored message as if it had been sent.
   */
  readonly storage?: WebStorage | null;
  /** Called whenever the connection, the unsent messages or the failure of the latest answer change. */
  readonly onSyncState?: (state: ChatSyncState) => void;
}

const defaultPollMs = 2_000;
/** Enough to get past a replica that is shutting down. */
const maxRequestRetries = 3;
/** How long `stop()` tries while the server is already known not to respond. */
const offlineStopMs = 3_000;

/**
 * Loads a chat from a `chatHandler`, and returns an instance of your framework's `Chat` class. It resumes an answer in
 * progress, reconnects, and sends approvals and the results of browser tools. While idle, it shows what happens elsewhere:
 * a staff decision, a background agent's progress and result, or another tab's turn. Its `stop()` cancels the answer, and
 * rejects if the server does not confirm that in time.
 * Its `resend(messageId)` posts an unsent message or decision again, unless the history shows that it has arrived,
 * and `discard(messageId)` deletes it.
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
): Promise<InstanceType<Class> & { resend(messageId: string): Promise<void>; discard(messageId: string): void }> {
  if (typeof ChatClass !== "function") throw invalid("Chat", 'must be a class, such as Chat from "@ai-sdk/react"');
  if (typeof options?.id !== "string" || options.id === "") throw invalid("id", "must be the ID of the chat");
  const {
    api = "/api/chat",
    fetch: ownFetch = (input, init) => fetch(input, init),
    pollMs = defaultPollMs,
    maxPollMs = pollMs,
    signal = new AbortController().signal,
    onSyncState,
    storage = onSyncState ? findLocalStorage() : null,
    ...init
  }: ConnectChatOptions = options;
  if (!Number.isFinite(pollMs) || pollMs <= 0) throw invalid("pollMs", "must be a number of milliseconds above 0");
  if (!Number.isFinite(maxPollMs) || maxPollMs < pollMs)
    throw invalid("maxPollMs", `must be a number of milliseconds of at least pollMs, which is ${pollMs}`);
  if (storage !== null && typeof storage.setItem !== "function")
    throw invalid("storage", "must be localStorage, sessionStorage or null");
  for (const name of ["messages", "transport"])
    if (name in init) throw invalid(name, "is set by connectChat; use the options api and fetch instead");

  const tracker = new SyncTracker(
    (state) => signal.aborted || onSyncState?.(state),
    (viewer) => (storage ? new OutboxStorage(storage, api, init.id, viewer) : undefined),
  );
  const send = tracker.watchConnection(ownFetch);
  const request = async (url: string, method: string, timeoutMs?: number) => {
    const sendOnce = () => sendWithTimeout(send, url, { method, signal }, timeoutMs);
    return await requireSuccess(await sendWithRetries(sendOnce, method === "GET" ? maxRequestRetries : 0, signal));
  };
  const load = async (revision = ""): Promise<Update> => {
    const url = chatUrl(api, init.id, "messages");
    const response = await request(`${url}${url.includes("?") ? "&" : "?"}${watchParameter}=${revision}`, "GET");
    const update = (await response.json()) as Update;
    // If another user has signed in, the history is loaded again in full, because that user's history can have the same revision.
    return revision !== "" && !update.messages && tracker.isOtherViewer(update) ? await load() : update;
  };
  const first = await load();
  tracker.recordHistory(first);
  const transport = new ChatTransport(api, send, tracker, (messageId) => resend(connection, messageId));
  const messages = structuredClone(mergeHistory([], first.messages ?? [], tracker.state.outbox));
  const chat = new ChatClass({ sendAutomaticallyWhen: approvalsAreAnswered, ...init, messages, transport } as never);
  const disconnect = chat.stop.bind(chat);
  signal.addEventListener("abort", () => void disconnect(), { once: true });
  // A mere disconnection would be undone by the next poll.
  chat.stop = async () => {
    const timeoutMs = tracker.state.isOffline ? offlineStopMs : silenceMs;
    // A stop that overtook its message would find nothing to cancel.
    const posted = transport.waitForPost().then(() => true);
    if (!(await orTimeout(posted, systemPorts.timers, timeoutMs))) throw timedOutError();
    await request(chatUrl(api, init.id, "stop"), "POST", timeoutMs);
    await disconnect();
  };
  const connection: Connection = { chat, transport, tracker, load };
  const { onError } = init as { readonly onError?: (error: Error) => void };
  const discardPost = (messageId: string) => discard(connection, messageId);
  // It rejects only when the signal aborts.
  watchHistory({ ...connection, first, pollMs, maxPollMs, signal, onError, discard: discardPost }).catch(
    () => undefined,
  );
  return Object.assign(chat as InstanceType<Class>, {
    resend: async (messageId: string) => await (await resend(connection, messageId)).answering,
    discard: discardPost,
  });
}
