/** Keeps a page's chat equal to the stored conversation while it is idle. */
import { AgentmaticError } from "../../../errors.ts";
import { sleep, systemPorts } from "../../../ports.ts";
import { backoffDelayMs } from "../../../util/backoff.ts";
import type { HistoryUpdate } from "../ui-stream/ui-stream-protocol.ts";
import type { ChatTransport } from "./chat-transport.ts";
import { type ChatMessage, mergeHistory } from "./merge-history.ts";
import { PollSchedule } from "./poll-schedule.ts";
import type { PostOptions, SyncTracker } from "./sync-tracker.ts";

/** What `connectChat` uses of the AI SDK's `AbstractChat`. */
export interface ConnectableChat {
  readonly status: string;
  readonly error: Error | undefined;
  messages: unknown[];
  sendMessage(message?: never, options?: PostOptions): Promise<void>;
  clearError(): void;
  resumeStream(): Promise<void>;
  stop: () => Promise<void>;
}

export type Update = HistoryUpdate<ChatMessage>;

/** The backoff is short, because a page shows that it is offline until a poll succeeds. */
const maxBackoffMs = 5_000;

export interface Connection {
  readonly chat: ConnectableChat;
  readonly transport: ChatTransport;
  readonly tracker: SyncTracker;
  readonly load: (revision?: string) => Promise<Update>;
}

interface Watch extends Connection {
  readonly first: Update;
  readonly pollMs: number;
  readonly maxPollMs: number;
  readonly signal: AbortSignal;
  readonly onError: ((error: Error) => void) | undefined;
  readonly discard: (messageId: string) => void;
}

export async function watchHistory(watch: Watch): Promise<never> {
  const { chat, transport, tracker, load, first, pollMs, maxPollMs, signal, onError, discard } = watch;
  const schedule = new PollSchedule(pollMs, maxPollMs, first);
  const { timers, random } = systemPorts;
  const backoff = { initialMs: pollMs, maxMs: Math.max(pollMs, maxBackoffMs) };
  // A revision describes the page only until that has made a request of its own, even one that failed.
  let applied = { revision: first.revision, requestCount: 0 };
  let lastUpdate = JSON.stringify(first);
  if (first.isAnswering ?? true) await chat.resumeStream();
  for (let failures = 0; ; ) {
    // This follows the poll, so that a message which another tab has resent does not vanish in between.
    if (isIdle(chat, transport)) for (const id of tracker.listDeletedElsewhere()) discard(id);
    await sleep(timers, failures === 0 ? pollMs : backoffDelayMs(backoff, failures, random), signal);
    const { requestCount } = transport;
    const isPaused = !isIdle(chat, transport) || isHidden();
    if (isPaused || requestCount !== applied.requestCount) schedule.reset();
    if (isPaused || !schedule.tick()) continue;
    try {
      const update = await load(requestCount === applied.requestCount ? applied.revision : undefined);
      failures = 0;
      tracker.recordPoll(false);
      schedule.record(update);
      if (!update.messages || !isIdle(chat, transport) || transport.requestCount !== requestCount) continue;
      applied = { revision: update.revision, requestCount };
      const hasFailed = chat.status === "error";
      showHistory(chat, tracker, update);
      // The stream of an answer in a long sleep ends at once, so each state is resumed only once.
      const isNew = lastUpdate !== JSON.stringify(update);
      lastUpdate = JSON.stringify(update);
      if (update.isAnswering && (isNew || hasFailed)) await chat.resumeStream();
    } catch (thrown) {
      signal.throwIfAborted();
      tracker.recordPoll(!tracker.state.isOffline);
      // Polling continues after a denial too, because the user may sign in again.
      if (failures++ === 0 && AgentmaticError.is(thrown) && !thrown.retryable) onError?.(thrown);
    }
  }
}

export function isIdle({ status }: ConnectableChat, transport: ChatTransport): boolean {
  return !transport.isBusy && (status === "ready" || status === "error");
}

/** Replaces the messages of an idle chat with the stored ones, and clears an error whose cause has gone. */
export function showHistory(chat: ConnectableChat, tracker: SyncTracker, update: Update): void {
  const before = tracker.state;
  const isOtherViewer = tracker.isOtherViewer(update);
  tracker.recordHistory(update);
  const { outbox, failure } = tracker.state;
  const merged = mergeHistory(isOtherViewer ? [] : (chat.messages as ChatMessage[]), update.messages ?? [], outbox);
  if (JSON.stringify(merged) !== JSON.stringify(chat.messages)) chat.messages = merged;
  const wasDisconnected = chat.error instanceof TypeError || AgentmaticError.is(chat.error, "Unavailable");
  // A `Conflict` error is not cleared, because it means that another decision has won over the user's, which is still true.
  const hasArrived = before.outbox.size > 0 && !AgentmaticError.is(chat.error, "Conflict");
  const hasRecovered = before.failure !== undefined && failure === undefined;
  if (isOtherViewer || (outbox.size === 0 && (wasDisconnected || hasArrived || hasRecovered))) chat.clearError();
}

function isHidden(): boolean {
  return (globalThis as { readonly document?: { readonly hidden: boolean } }).document?.hidden === true;
}
