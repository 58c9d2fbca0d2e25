/**
 * Decides what a client shows of each message, from a run's tokens, notices and stored messages. A client that applies its
 * updates never shows text with a hole or from an abandoned attempt, and ends up with the stored message. Protocol encoders
 * only translate the updates.
 */

interface Identified {
  readonly id?: string | undefined;
}

/** How a protocol's chunks add up to its messages. A draft is what has been streamed of one message. */
export interface MessageFormat<Chunk, Draft, Message> {
  /** May modify and return `draft`. */
  append(draft: Draft | undefined, chunk: Chunk): Draft;
  /** Returns the chunks that the draft lacks, or undefined if the message does not continue it. */
  remainder(draft: Draft, message: Message): readonly Chunk[] | undefined;
}

export type MessageUpdate<Chunk, Message> =
  | { readonly type: "start"; readonly id: string; readonly chunk: Chunk }
  | { readonly type: "delta"; readonly id: string; readonly chunk: Chunk }
  /** The draft is void. The same ID may start again. */
  | { readonly type: "reset"; readonly id: string }
  /** The message is stored. Unless `isStreamed`, the client has nothing of it yet. */
  | { readonly type: "complete"; readonly id: string; readonly message: Message; readonly isStreamed: boolean };

export class MessageTracker<Chunk extends Identified, Draft, Message extends Identified> {
  readonly #format: MessageFormat<Chunk, Draft, Message>;
  readonly #drafts: Map<string, Draft> = new Map();
  /** The messages that may lack tokens. Their further tokens are withheld, and `complete` supplies the rest. */
  readonly #withheldIds: Set<string> = new Set();
  readonly #storedIds: Set<string | undefined> = new Set();
  /** The attempt whose current step had a gap, so that even a new message may lack its start. */
  #gapAttempt: number | undefined;

  constructor(format: MessageFormat<Chunk, Draft, Message>) {
    this.#format = format;
  }

  get isWithholding(): boolean {
    return this.#withheldIds.size > 0;
  }

  /** By message ID, oldest first. */
  get drafts(): ReadonlyMap<string, Draft> {
    return this.#drafts;
  }

  isStored(id: string | undefined): boolean {
    return id !== undefined && this.#storedIds.has(id);
  }

  /** Marks messages that the client already has, so that they are not completed if a node returns them again. */
  markStored(ids: Iterable<string | undefined>): void {
    for (const id of ids) this.#storedIds.add(id);
  }

  append(chunk: Chunk, attempt: number): MessageUpdate<Chunk, Message>[] {
    const { id = "" } = chunk;
    if (attempt === this.#gapAttempt) this.#withheldIds.add(id);
    if (this.#withheldIds.has(id)) return [];
    const draft = this.#drafts.get(id);
    this.#drafts.set(id, this.#format.append(draft, chunk));
    return [{ type: draft === undefined ? "start" : "delta", id, chunk }];
  }

  /** Withdraws the draft of a model call that is retried or, without an ID, all drafts of a lost attempt. */
  retract(messageId?: string): MessageUpdate<Chunk, Message>[] {
    if (messageId === undefined) return this.endStep().map((id) => ({ type: "reset", id }));
    this.#withheldIds.delete(messageId);
    return this.#drafts.delete(messageId) ? [{ type: "reset", id: messageId }] : [];
  }

  /** Records that tokens of the attempt may be missing. What the client shows stays, because it is still valid. */
  gap(attempt: number): void {
    this.#gapAttempt = attempt;
    for (const id of this.#drafts.keys()) this.#withheldIds.add(id);
  }

  /** Completes the drafts of the messages in a task's stored update. */
  complete(messages: readonly Message[]): MessageUpdate<Chunk, Message>[] {
    this.#gapAttempt = undefined;
    return messages.flatMap((message) => this.#complete(message));
  }

  /** Forgets the drafts that a committed step has not stored, such as those of nested graphs, and returns their IDs. */
  endStep(): string[] {
    const ids = [...this.#drafts.keys()];
    this.#drafts.clear();
    this.#withheldIds.clear();
    this.#gapAttempt = undefined;
    return ids;
  }

  #complete(message: Message): MessageUpdate<Chunk, Message>[] {
    const { id = "" } = message;
    const draft = this.#drafts.get(id);
    if (draft === undefined && this.isStored(message.id)) return [];
    this.#storedIds.add(id);
    const rest = draft === undefined ? undefined : this.#format.remainder(draft, message);
    const reset = this.retract(id);
    const repair = rest?.map((chunk) => ({ type: "delta", id, chunk }) as const) ?? reset;
    return [...repair, { type: "complete", id, message, isStreamed: rest !== undefined }];
  }
}
