/** Tracks how far a page and its server agree: the connection, the posts that have not been accepted, and a failed answer. */
import type { AnswerFailure, HistoryUpdate } from "../ui-stream/ui-stream-protocol.ts";
import { answersOpenRequest, type ChatMessage } from "./merge-history.ts";
import { type Fetch, unavailableStatuses } from "./reconnection.ts";

/** What a page must show beside its messages, so that it claims nothing that has not happened. */
export interface ChatSyncState {
  /** Whether the latest request has failed to reach the handler. */
  readonly isOffline: boolean;
  /** What the server has not accepted yet, by message ID. Pass the ID of an `unsent` one to the chat's `resend`. */
  readonly outbox: ReadonlyMap<string, OutboxEntry>;
  /** Set if the latest answer has failed, even before a reload. `regenerate()` continues it. */
  readonly failure: AnswerFailure | undefined;
}

interface OutboxEntry {
  /** The message as it was posted. An assistant message stands for the decisions or tool results in it. */
  readonly message: ChatMessage;
  /** `unsent` if its request has failed or was refused. */
  readonly status: "sending" | "unsent";
  /** The options that the page passed with it. */
  readonly options: PostOptions;
}

export interface PostOptions {
  readonly headers?: Record<string, string> | Headers;
  readonly body?: object;
}

export class SyncTracker {
  state: ChatSyncState = { isOffline: false, outbox: new Map(), failure: undefined };
  readonly #onChange: (state: ChatSyncState) => void;

  constructor(onChange: (state: ChatSyncState) => void) {
    this.#onChange = onChange;
  }

  /** Returns a `fetch` that keeps `isOffline` up to date. */
  watchConnection(send: Fetch): Fetch {
    const setOffline = (isOffline: boolean) => isOffline === this.state.isOffline || this.#update({ isOffline });
    return async (input, init) => {
      try {
        const response = await send(input, init);
        setOffline(unavailableStatuses.includes(response.status));
        return response;
      } catch (thrown) {
        if (thrown instanceof TypeError) setOffline(true);
        throw thrown;
      }
    };
  }

  /** Adds a message to the outbox, and marks it as unsent if `posting` fails. */
  recordPost(message: ChatMessage, options: PostOptions, posting: Promise<unknown>): void {
    const put = (entry: OutboxEntry) => this.#update({ outbox: new Map(this.state.outbox).set(message.id, entry) });
    const entry = { message, options, status: "sending" } as const;
    put(entry);
    posting.catch(() => this.state.outbox.get(message.id) === entry && put({ ...entry, status: "unsent" }));
  }

  recordAcceptance(messageId: string): void {
    this.#update({ outbox: new Map([...this.state.outbox].filter(([id]) => id !== messageId)), failure: undefined });
  }

  /** Drops what has arrived although its response was lost, and the decisions whose requests are no longer open. */
  recordHistory({ messages = [], failure }: HistoryUpdate<ChatMessage>): void {
    const needed = [...this.state.outbox].filter(([id, { message }]) => {
      const stored = messages.find((each) => each.id === id);
      return message.role === "user" ? !stored : stored && answersOpenRequest(message, stored);
    });
    if (needed.length < this.state.outbox.size || failure?.runId !== this.state.failure?.runId)
      this.#update({ outbox: new Map(needed), failure });
  }

  #update(changes: Partial<ChatSyncState>): void {
    this.state = { ...this.state, ...changes };
    this.#onChange(this.state);
  }
}
