/** Removes the messages of lost attempts and retried model calls from clients of protocol v2. */
import { AgentmaticError } from "../../../../errors.ts";
import type { JoinFrame } from "../../../../run/api/runs-api.ts";
import { isObject } from "../../../../run/request/field-validators.ts";
import { hashJson } from "../../../../run/request/metadata.ts";
import { findMessages, isFlatMessage } from "../../graphs/message-conversion.ts";
import { ignoreWithheld } from "../../record-store.ts";
import type { ApiCall } from "../../request/api-call-context.ts";
import type { SequencedEvent } from "./event-encoder.ts";

interface StartedMessage {
  readonly id: string;
  readonly attempt: number;
}

const maxMessages = 100;
/** Longer than a client keeps trying to reconnect. */
const ttlMs = 3_600_000;

/**
 * A repeated model call can have a new message ID, and `@langchain/react` 1.1 drops a streamed message only after it has been in
 * one state and is missing from the next. This class sends that pair of states. For a hosted graph it stores the IDs, because the replica that
 * streamed them may die together with the worker.
 */
export class AbandonedMessageRemover {
  readonly #call: ApiCall;
  readonly #runId: string;
  #started: readonly StartedMessage[] = [];
  #values: Readonly<Record<string, unknown>> | undefined;
  #saved: Promise<void> = Promise.resolve();
  /** Messages from attempts below this one have been removed. */
  #cleanAttempt = 1;
  readonly #isHosted: boolean;
  /** The messages that this stream has ended with an error, and that have not started again. */
  readonly #abortedIds: Set<string> = new Set();

  constructor(call: ApiCall, runId: string, isHosted: boolean) {
    this.#isHosted = isHosted;
    this.#call = call;
    this.#runId = runId;
  }

  /** Reads the IDs that earlier connections have streamed. */
  async load(): Promise<void> {
    if (!this.#isHosted) return;
    const record = await this.#call.records
      .get<{ started: StartedMessage[] }>("streamed-messages", this.#runId)
      .catch(ignoreWithheld);
    this.#started = record?.started ?? [];
  }

  /** Returns a frame's events with the removals that are due. */
  amend(frame: JoinFrame, events: SequencedEvent[]): SequencedEvent[] {
    const { attempt } = frame.type === "end" ? frame.run : frame;
    // While commits are replayed, the client's state may be newer than the one that would be repeated.
    const isCurrent = frame.type === "end" || frame.seq === 0;
    const amended = isCurrent && events[0] ? this.#removeLostAttempts(attempt, events[0].seq) : [];
    for (const event of events) {
      const { method, namespace, data, seq } = event;
      // Until its step commits, an aborted message may start again with the same ID.
      if (method === "checkpoints" && namespace.length === 0 && this.#abortedIds.size > 0) {
        amended.push(...this.#remove([...this.#abortedIds], attempt, seq));
        this.#abortedIds.clear();
      }
      amended.push(event);
      if (!isObject(data)) continue;
      if (method === "values" && namespace.length === 0) this.#values = data;
      if (method !== "messages") continue;
      if (data.event === "error" && typeof data.message_id === "string") this.#abortedIds.add(data.message_id);
      if (data.event !== "message-start") continue;
      this.#abortedIds.delete(String(data.id));
      if (isCurrent && this.#isHosted) this.#remember({ id: String(data.id), attempt });
    }
    return amended;
  }

  #removeLostAttempts(attempt: number, seq: number): SequencedEvent[] {
    if (!this.#values || attempt <= this.#cleanAttempt) return [];
    this.#cleanAttempt = attempt;
    const lost = this.#started.filter((message) => message.attempt < attempt);
    return this.#remove(
      lost.map(({ id }) => id),
      attempt,
      seq,
    );
  }

  #remove(ids: readonly string[], attempt: number, seq: number): SequencedEvent[] {
    const values = this.#values;
    const committed = new Set(findMessages(values).map(({ id }) => id));
    const placeholders = ids.filter((id) => !committed.has(id)).map((id) => ({ type: "ai", id, content: "" }));
    if (!values || placeholders.length === 0) return [];
    const extended = Object.entries(values).map(([name, value]) => [
      name,
      Array.isArray(value) && isFlatMessage(value[0]) ? [...value, ...placeholders] : value,
    ]);
    const key = `abandoned.${attempt}.${hashJson(placeholders, 16)}`;
    return [Object.fromEntries(extended), values].map((data, index) => ({
      key: `${key}.${index}`,
      seq,
      method: "values",
      namespace: [],
      data,
    }));
  }

  /** Saves in the background. Tokens must not wait for the store, and a read-only caller cannot write to it. */
  #remember(message: StartedMessage): void {
    if (this.#started.some(({ id }) => id === message.id)) return;
    this.#started = [...this.#started, message].slice(-maxMessages);
    const { records, ports } = this.#call;
    this.#saved = this.#saved
      .then(() => records.put("streamed-messages", this.#runId, { started: this.#started }, { ttlMs }))
      .catch((thrown) =>
        ports.logger.log("debug", "Failed to store a streamed message's ID", {
          code: AgentmaticError.from(thrown).code,
        }),
      );
  }
}
