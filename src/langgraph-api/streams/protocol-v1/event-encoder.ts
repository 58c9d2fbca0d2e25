/** Converts one run's events to the server-sent events of stream protocol v1. */
import type { CheckpointEventData } from "../../../checkpoint/checkpoint-body.ts";
import { readCursor } from "../../../feed/cursor.ts";
import type { JoinedEvent, RunResult } from "../../../run/api/runs-api.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { type FlatMessage, findMessages, toClientValues } from "../../graphs/message-conversion.ts";
import type { ApiCall } from "../../request/api-call-context.ts";
import { hasEntries } from "../../request/metadata-filters.ts";
import { toPublicId } from "../../request/zone-prefixed-ids.ts";
import type { FoundRun } from "../../runs/find-runs.ts";
import { detailsOf, failureOf, wireStatuses } from "../../runs/run-views.ts";
import { toCheckpoint } from "../../threads/state-views.ts";
import { ChunkDecoder, type DecodedChunk, type MessageTuple } from "../chunk-decoder.ts";
import type { ServerSentEvent } from "../event-stream-response.ts";
import { mergeMessageChunks } from "../merge-message-chunks.ts";
import { toEventKinds } from "../stream-modes.ts";

export class V1EventEncoder {
  readonly #call: ApiCall;
  readonly #run: FoundRun;
  readonly #modes: readonly string[];
  readonly #decoder: ChunkDecoder;
  readonly #isResumed: boolean;
  readonly #receivesValues: boolean;
  /** The messages streamed since the last commit. They are accumulated only for the mode `messages`. */
  readonly #uncommitted: Map<string, FlatMessage> = new Map();
  readonly #committedIds: Set<string> = new Set();
  /**
   * What the client has of the current superstep's tokens. After a gap, further tokens are withheld and the commit delivers
   * whole messages, because a message with a hole is worse than a late one.
   */
  #tokens: "complete" | "resumed" | "missed";
  #commitSeq = 0;
  #lastValues: unknown;

  constructor(call: ApiCall, run: FoundRun, modes: readonly string[], after: string | undefined) {
    this.#call = call;
    this.#run = run;
    this.#modes = modes;
    this.#isResumed = after !== undefined;
    this.#receivesValues = toEventKinds(modes).includes("values");
    this.#decoder = new ChunkDecoder(call.graphs.get(run.graph.name));
    this.#tokens = after && readCursor("Last-Event-ID", after).open ? "resumed" : "complete";
  }

  /** Marks messages as already stored, so that they are not streamed if a node returns them. */
  skipMessages(ids: readonly string[]): void {
    for (const id of ids) this.#committedIds.add(id);
  }

  metadata(attempt: number): ServerSentEvent {
    const [run_id, thread_id] = [this.#run.runId, this.#run.threadId].map((id) => toPublicId(this.#call, id));
    return { event: "metadata", data: { run_id, thread_id, attempt } };
  }

  encode(event: JoinedEvent): ServerSentEvent[] {
    this.#trackSuperstep(event);
    const chunk = this.#decoder.decode(event);
    if (!chunk) return [];
    const { mode, path, data } = chunk;
    switch (mode) {
      case "retract":
        return this.#discardTokens(event.attempt, "complete", (data as { messageId?: string }).messageId);
      case "gap":
        return this.#discardTokens(event.attempt, "missed");
      case "messages":
        return this.#tokens === "missed" ? [] : this.#encodeMessage(path, data as MessageTuple);
      case "updates":
        return [
          ...(path.length === 0 ? this.#unstreamedMessages(event, data as object) : []),
          ...this.#encodeIfRequested(chunk),
        ];
      case "values":
        return [...this.#encodeIfRequested(chunk), ...(path.length === 0 ? this.#acceptValues(data) : [])];
      case "commit":
        // A hosted graph streams its own `checkpoints` chunks.
        if (this.#decoder.isHosted) return [];
        return this.#encodeIfRequested({
          path,
          mode: "checkpoints",
          data: this.#commitToWireCheckpoint(data as CheckpointEventData, event.ns),
        });
      case "checkpoints":
        return this.#encodeIfRequested({ ...chunk, data: this.#toWireCheckpoint(data) });
      case "debug":
        if (!isObject(data) || data.type !== "checkpoint") return this.#encodeIfRequested(chunk);
        return this.#encodeIfRequested({ ...chunk, data: { ...data, payload: this.#toWireCheckpoint(data.payload) } });
      case "protocol":
        return [];
      default:
        return this.#encodeIfRequested(chunk);
    }
  }

  end({ run, output, interrupts }: RunResult): ServerSentEvent[] {
    const events: ServerSentEvent[] = [];
    const add = (mode: string, data: unknown) => events.push(...this.#encodeIfRequested({ path: [], mode, data }));
    const values = toClientValues(this.#call.graphs.get(run.graph.name), output);
    if (run.status === "interrupted") {
      // Tasks that finished in parallel with the interrupted one are not part of any commit yet.
      if (isObject(values) && !hasEntries(this.#lastValues, values as never)) add("values", values);
      add("updates", { __interrupt__: interrupts });
      add("values", { __interrupt__: interrupts });
    } else if (this.#lastValues === undefined && values !== null && !this.#isResumed) add("values", values);
    const failure = failureOf(run);
    if (failure) events.push({ event: "error", data: failure });
    return [
      ...events,
      { event: "end", data: { run_id: toPublicId(this.#call, run.runId), status: wireStatuses[run.status] } },
    ];
  }

  /** The mode `messages` reports each message again once it is part of the state. */
  #acceptValues(values: unknown): ServerSentEvent[] {
    const added = this.#modes.includes("messages") ? this.#newMessages(values) : [];
    this.#lastValues = values;
    return added.length > 0 ? [{ event: "messages/complete", data: added }] : [];
  }

  #newMessages(values: unknown): FlatMessage[] {
    const known = new Set(findMessages(this.#lastValues).map(({ id }) => id));
    return findMessages(values).filter(({ id }) => !known.has(id));
  }

  /** A superstep ends after the last event of its commit. */
  #trackSuperstep({ id, kind, ns, seq }: JoinedEvent): void {
    if (this.#commitSeq !== 0 && seq !== this.#commitSeq) {
      for (const id of this.#uncommitted.keys()) this.#committedIds.add(id);
      this.#uncommitted.clear();
      this.#tokens = "complete";
    }
    // A task can report while its siblings still stream. Without `values`, that may be the only sign of the commit.
    const isEarly = this.#receivesValues && kind === "updates" && id !== "" && readCursor("id", id).early !== undefined;
    this.#commitSeq = ns === "" && !isEarly ? seq : 0;
  }

  /**
   * Discards the uncommitted tokens of one message, or of all. Resending `metadata` tells the client, and resending `values`
   * removes the messages that the next attempt does not stream again.
   */
  #discardTokens(attempt: number, tokens: "complete" | "missed", messageId?: string): ServerSentEvent[] {
    const hasTokens = this.#uncommitted.size > 0 || this.#tokens === "resumed";
    if (messageId === undefined) this.#uncommitted.clear();
    else this.#uncommitted.delete(messageId);
    this.#tokens = tokens;
    if (!hasTokens) return [];
    return [
      this.metadata(attempt),
      ...(this.#lastValues ? this.#encodeIfRequested({ path: [], mode: "values", data: this.#lastValues }) : []),
    ];
  }

  /** LangGraph streams every message that a node returns. A native graph streams only a model's tokens. */
  #unstreamedMessages({ id, node }: JoinedEvent, update: object): ServerSentEvent[] {
    const wasMissed = this.#tokens === "missed" || (id !== "" && !readCursor("id", id).buffered);
    const added = this.#newMessages(Object.values(update)).filter((message) => !this.#committedIds.has(message.id));
    this.skipMessages(added.map((message) => message.id));
    if (this.#decoder.isHosted && !wasMissed) return [];
    return added
      .filter(({ type }) => type === "tool" || (type === "ai" && this.#tokens !== "resumed"))
      .filter((message) => !this.#uncommitted.has(message.id))
      .flatMap((message) => this.#encodeMessage([], [message, { langgraph_node: node, tags: [] }]));
  }

  #encodeMessage(path: readonly string[], tuple: MessageTuple): ServerSentEvent[] {
    const [chunk, metadata] = tuple;
    const events: ServerSentEvent[] = this.#modes.includes("messages-tuple")
      ? [{ event: this.#eventName("messages", path), data: tuple }]
      : [];
    const previous = this.#uncommitted.get(chunk.id);
    const accumulates = this.#modes.includes("messages");
    const message = accumulates ? mergeMessageChunks(previous, chunk) : chunk;
    if (accumulates) {
      if (!previous) events.push({ event: "messages/metadata", data: { [chunk.id]: { metadata } } });
      if (chunk.type === "ai") events.push({ event: "messages/partial", data: [message] });
    }
    if (events.length > 0) this.#uncommitted.set(chunk.id, message);
    return events;
  }

  #encodeIfRequested({ path, mode, data }: DecodedChunk): ServerSentEvent[] {
    return this.#modes.includes(mode) ? [{ event: this.#eventName(mode, path), data }] : [];
  }

  #eventName(mode: string, path: readonly string[]): string {
    return detailsOf(this.#run).subgraphs ? [mode, ...path].join("|") : mode;
  }

  #commitToWireCheckpoint(
    { checkpointId, parentId, step, source, next, values }: CheckpointEventData,
    ns: string,
  ): object {
    const config = (checkpoint_id: string) => ({ configurable: { checkpoint_id, checkpoint_ns: ns } });
    const links = { config: config(checkpointId), parentConfig: parentId && config(parentId) };
    return this.#toWireCheckpoint({ ...links, values, next, tasks: [], metadata: { step, source } });
  }

  /** Reduces the configs to checkpoint references, since they also hold the user's credentials. */
  #toWireCheckpoint(payload: unknown): object {
    const { config, parentConfig, ...fields } = payload as Readonly<Record<string, unknown>>;
    const [checkpoint, parent] = [config, parentConfig].map((given) => {
      if (!isObject(given) || !isObject(given.configurable)) return null;
      const { checkpoint_id, checkpoint_ns } = given.configurable as Record<string, string>;
      return toCheckpoint(toPublicId(this.#call, this.#run.threadId), checkpoint_id ?? null, checkpoint_ns);
    });
    return {
      ...fields,
      checkpoint,
      parent_checkpoint: parent,
      config: { configurable: checkpoint },
      parent_config: parent && { configurable: parent },
    };
  }
}
