/** Removes the messages of a hosted graph's lost attempt from clients of protocol v2. */
import { AgentmaticError } from "../../../errors.ts";
import type { JoinFrame } from "../../../run/api/runs-api.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { findMessages, isFlatMessage } from "../../graphs/message-conversion.ts";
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
 * A repeated model call has a new message ID, and `@langchain/react` 1.1 drops a streamed message only after it has been in
 * one state and is missing from the next. This class sends that pair of states. It stores the IDs, because the replica that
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

  constructor(call: ApiCall, runId: string) {
    this.#call = call;
    this.#runId = runId;
  }

  /** Reads the IDs that earlier connections have streamed. */
  async load(): Promise<void> {
    const record = await this.#call.records.get<{ started: StartedMessage[] }>("streamed-messages", this.#runId);
    this.#started = record?.started ?? [];
  }

  /** Returns a frame's events, preceded by the removal if one is due. */
  amend(frame: JoinFrame, events: SequencedEvent[]): SequencedEvent[] {
    const { attempt } = frame.type === "end" ? frame.run : frame;
    // While commits are replayed, the client's state may be newer than the one that would be repeated.
    const isCurrent = frame.type === "end" || frame.seq === 0;
    const removal = isCurrent && events[0] ? this.#remove(attempt, events[0].seq) : [];
    for (const { method, namespace, data } of events) {
      if (!isObject(data)) continue;
      if (method === "values" && namespace.length === 0) this.#values = data;
      if (method === "messages" && data.event === "message-start" && isCurrent)
        this.#remember({ id: String(data.id), attempt });
    }
    return [...removal, ...events];
  }

  #remove(attempt: number, seq: number): SequencedEvent[] {
    const values = this.#values;
    if (!values || attempt <= this.#cleanAttempt) return [];
    this.#cleanAttempt = attempt;
    const committed = new Set(findMessages(values).map(({ id }) => id));
    const placeholders = this.#started
      .filter((message) => message.attempt < attempt && !committed.has(message.id))
      .map(({ id }) => ({ type: "ai", id, content: "" }));
    if (placeholders.length === 0) return [];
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
