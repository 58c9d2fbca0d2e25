/** Tracks how far a page and its server agree: the connection, the posts that have not been accepted, and a failed answer. */
import { AgentmaticError } from "../../../errors.ts";
import type { AnswerFailure, HistoryUpdate } from "../ui-stream/ui-stream-protocol.ts";
import { answersOpenRequest, type ChatMessage } from "./merge-history.ts";
import type { OutboxStorage } from "./outbox-storage.ts";
import { type Fetch, unavailableStatuses } from "./reconnection.ts";

/** What a page must show beside its messages, so that it claims nothing that has not happened. */
export interface ChatSyncState {
  /** Whether the latest request has failed to reach the handler, or has timed out. */
  readonly isOffline: boolean;
  /** What the server has not accepted yet, by message ID. Pass the ID of an `unsent` one to the chat's `resend` or `discard`. */
  readonly outbox: ReadonlyMap<string, OutboxEntry>;
  /** Set if the latest answer has failed, even before a reload. `regenerate()` continues it. */
  readonly failure: AnswerFailure | undefined;
  /** Set from an accepted post until the history shows that no answer, decision or background agent is unfinished. */
  readonly isPending?: true | undefined;
  /** Set while the handler answers the polls with an error, so that the messages may be out of date. */
  readonly isStale?: true | undefined;
  /** Set if the server has refused a decision because its request was no longer open. The next post clears it. */
  readonly hasLostDecision?: true | undefined;
}

interface OutboxEntry {
  /** The message as it was posted. An assistant message stands for the decisions or tool results in it. */
  readonly message: ChatMessage;
  /** `unsent` if its request has failed, was refused, or was cut off by a reload. */
  readonly status: "sending" | "unsent";
  /** The options that the page passed with it. A reload drops the headers. */
  readonly options: PostOptions;
}

export interface PostOptions {
  readonly headers?: Record<string, string> | Headers;
  readonly body?: object;
}

export class SyncTracker {
  state: ChatSyncState = { isOffline: false, outbox: new Map(), failure: undefined };
  /** The viewer who owns the outbox. Undefined until the history has loaded. */
  viewer: string | undefined;
  readonly #onChange: (state: ChatSyncState) => void;
  readonly #openStorage: (viewer: string) => OutboxStorage | undefined;
  #storage: OutboxStorage | undefined;

  constructor(onChange: (state: ChatSyncState) => void, openStorage: (viewer: string) => OutboxStorage | undefined) {
    this.#onChange = onChange;
    this.#openStorage = openStorage;
  }

  /** Returns a `fetch` that keeps `isOffline` up to date. */
  watchConnection(send: Fetch): Fetch {
    return async (input, init) => {
      try {
        const response = await send(input, init);
        this.#update({ isOffline: unavailableStatuses.includes(response.status) });
        return response;
      } catch (thrown) {
        if (thrown instanceof TypeError || init?.signal?.reason instanceof TypeError) this.#update({ isOffline: true });
        throw thrown;
      }
    };
  }

  /** Adds a message to the outbox, and marks it as unsent if `posting` fails. */
  recordPost(message: ChatMessage, options: PostOptions, posting: Promise<unknown>): void {
    const put = (entry: OutboxEntry) => this.#update({ outbox: new Map(this.state.outbox).set(message.id, entry) });
    const entry = { message, options, status: "sending" } as const;
    this.#storage?.save(message, options.body);
    put(entry);
    posting.catch((thrown: unknown) => {
      if (this.state.outbox.get(message.id) === entry) put({ ...entry, status: "unsent" });
      if (message.role !== "user" && AgentmaticError.is(thrown, "Conflict")) this.#update({ hasLostDecision: true });
    });
  }

  recordNewPost(): void {
    this.#update({ hasLostDecision: undefined });
  }

  /** Lists the IDs of the messages whose decisions or tool results the server has not accepted. */
  listDecisions(): string[] {
    return [...this.state.outbox].filter(([, { message }]) => message.role !== "user").map(([id]) => id);
  }

  listDeletedElsewhere(): string[] {
    return this.#storage?.listDeletedElsewhere() ?? [];
  }

  recordAcceptance(messageId: string): void {
    this.#update({ outbox: this.#delete([messageId]), failure: undefined, isPending: true });
  }

  recordPoll(hasError: boolean): void {
    this.#update({ isStale: hasError || undefined });
  }

  /** Drops what has arrived although its response was lost, and the decisions whose requests are no longer open. */
  recordHistory(update: HistoryUpdate<ChatMessage>): void {
    const { messages = [], failure, isPending, viewer } = update;
    const outbox = this.isOtherViewer(update) ? this.#restore(viewer!) : this.state.outbox;
    const settled = [...outbox].filter(([, { message }]) => !isMissing(message, messages)).map(([id]) => id);
    const isSameFailure = failure?.runId === this.state.failure?.runId;
    this.#update({ outbox: this.#delete(settled, outbox), isPending, ...(!isSameFailure && { failure }) });
  }

  isOtherViewer({ viewer }: HistoryUpdate<unknown>): boolean {
    return viewer !== undefined && viewer !== this.viewer;
  }

  discard(messageId: string): void {
    this.#update({ outbox: this.#delete([messageId]) });
  }

  /** The posts of the previous viewer stay in the storage until that user returns. */
  #restore(viewer: string): ChatSyncState["outbox"] {
    const isFirst = this.viewer === undefined;
    this.viewer = viewer;
    this.#storage = this.#openStorage(viewer);
    const stored = (this.#storage?.load() ?? []).map(
      ({ message, body }) => [message.id, { message, options: { body }, status: "unsent" }] as const,
    );
    return new Map<string, OutboxEntry>([...stored, ...(isFirst ? this.state.outbox : [])]);
  }

  #delete(ids: readonly string[], outbox: ChatSyncState["outbox"] = this.state.outbox): ChatSyncState["outbox"] {
    for (const id of ids) this.#storage?.delete(id);
    return ids.some((id) => outbox.has(id)) ? new Map([...outbox].filter(([id]) => !ids.includes(id))) : outbox;
  }

  #update(changes: Partial<ChatSyncState>): void {
    if (Object.entries(changes).every(([name, value]) => this.state[name as keyof ChatSyncState] === value)) return;
    this.state = { ...this.state, ...changes };
    this.#onChange(this.state);
  }
}

/** Whether the history lacks a user's message, or still asks for a decision or tool result that an assistant message has. */
export function isMissing(posted: ChatMessage, history: readonly ChatMessage[]): boolean {
  const stored = history.find(({ id }) => id === posted.id);
  return posted.role === "user" ? !stored : stored !== undefined && answersOpenRequest(posted, stored);
}
