/**
 * Stream protocol v2 for one run. A client reconnects without a cursor and drops repeated IDs, so the IDs of stored events
 * depend only on the store.
 */

import type { JoinedEvent, RunResult } from "../../../../run/api/runs-api.ts";
import { isObject } from "../../../../run/request/field-validators.ts";
import { hashJson } from "../../../../run/request/metadata.ts";
import type { CheckpointEventData } from "../../../../storage/checkpoint/format/checkpoint-body.ts";
import { type Cursor, readCursor } from "../../../../storage/feed/cursor.ts";
import { type FlatMessage, findMessages } from "../../graphs/message-conversion.ts";
import type { ServedGraph } from "../../graphs/served-graph-inspector.ts";
import { detailsOf, failureOf, type RunSummary } from "../../runs/run-views.ts";
import { toWireStep } from "../../threads/state-views.ts";
import { ChunkDecoder, type DecodedChunk, type MessageTuple } from "../chunk-decoder.ts";
import { FlatMessageTracker } from "../flat-message-tracker.ts";
import { type EventDraft, type EventSource, MessageEventBuilder } from "./message-event-builder.ts";

export interface SequencedEvent extends EventDraft {
  readonly seq: number;
}

interface HostedEvent {
  readonly seq: number;
  readonly method: string;
  readonly params: Pick<EventDraft, "namespace" | "node" | "data"> & { readonly timestamp: number };
}

/** Each run and superstep has its own range of sequence numbers, so replicas agree on them without counting tokens. */
export const seqsPerRun = 1e10;
const seqsPerSuperstep = 1e6;
/** The root graph's events of these kinds come from the store and from the run's status. */
const storedMethods: readonly string[] = ["values", "updates", "checkpoints", "lifecycle"];

export class V2EventEncoder {
  readonly #run: RunSummary;
  readonly #decoder: ChunkDecoder;
  readonly #messages: MessageEventBuilder = new MessageEventBuilder();
  readonly #tracker: FlatMessageTracker = new FlatMessageTracker();
  readonly #occurrences: Map<string, number> = new Map();
  readonly #firstSeq: number;
  #seq: number;
  #attempt = 1;
  /** A commit's values wait for its checkpoint, which the protocol sends first. */
  #heldValues: EventDraft | undefined;
  #storedMessageIds: Set<string> = new Set();

  constructor(run: RunSummary, graph: ServedGraph | undefined, ordinal: number) {
    this.#run = run;
    this.#decoder = new ChunkDecoder(graph);
    this.#firstSeq = ordinal * seqsPerRun;
    this.#seq = this.#firstSeq;
  }

  /** Marks messages as older than the run, so that they are not streamed if a node returns them. */
  skipMessages(ids: readonly string[]): void {
    for (const id of ids) this.#storedMessageIds.add(id);
  }

  start(): SequencedEvent[] {
    const { answered = [] } = detailsOf(this.#run);
    const answers = { key: "answered", method: "input.answered", namespace: [], data: { interrupt_ids: answered } };
    return this.#assignSeqs([this.#lifecycle("running"), ...(answered.length > 0 ? [answers] : [])]);
  }

  encode(event: JoinedEvent): SequencedEvent[] {
    // A new attempt of a hosted graph has new message IDs. Another `running` makes clients drop the old attempt's.
    const isRetry = this.#decoder.isHosted && event.attempt > this.#attempt;
    this.#attempt = Math.max(this.#attempt, event.attempt);
    const events = isRetry ? this.#assignSeqs([this.#lifecycle("running")]) : [];
    const chunk = this.#decoder.decode(event);
    if (!chunk) return events;
    if (chunk.mode === "commit" && event.ns === "") {
      const unstored = this.#tracker.endStep().flatMap((id) => this.#messages.finish(id));
      events.push(...this.#assignSeqs([...unstored, ...this.#messages.abandonForwarded("erase")]));
      this.#seq = (Math.floor(this.#seq / seqsPerSuperstep) + 1) * seqsPerSuperstep;
    }
    return [...events, ...this.#assignSeqs(this.#convert(event, chunk))];
  }

  end({ run, interrupts }: Pick<RunResult, "interrupts"> & { readonly run: RunSummary }): SequencedEvent[] {
    this.#seq = Math.max(this.#seq, this.#firstSeq + seqsPerRun - seqsPerSuperstep);
    const requests = interrupts.map(({ id, value }, index) => ({
      key: `input.${index}`,
      method: "input.requested",
      namespace: [],
      data: { interrupt_id: id, payload: value },
    }));
    const failure = failureOf(run);
    const status = run.status === "succeeded" ? "completed" : "interrupted";
    return this.#assignSeqs([
      ...requests,
      { ...this.#lifecycle(failure ? "failed" : status, failure?.message), key: "end" },
    ]);
  }

  #convert(event: JoinedEvent, { mode, path: namespace, data }: DecodedChunk): EventDraft[] {
    if (mode === "protocol") return this.#forward(data as HostedEvent);
    const source = { key: this.#keyOf(event, mode), namespace };
    switch (mode) {
      case "protocol-token":
        return this.#messages.forward({ ...(data as HostedEvent["params"]), key: source.key, method: "messages" });
      case "retract": {
        const { messageId, callId } = data as { messageId?: string; callId?: string };
        const resets = this.#tracker.retract(messageId);
        return [
          ...resets.flatMap((reset) => this.#messages.encode(source, reset)),
          ...this.#messages.abandonForwarded("erase", callId),
          ...(messageId ? this.#messages.retractFinished(source, messageId) : []),
        ];
      }
      case "gap":
        this.#tracker.gap(event.attempt);
        this.#messages.pauseForwarded();
        return [];
      case "messages": {
        const [chunk, { langgraph_node: node, langgraph_checkpoint_ns: task }] = data as MessageTuple;
        const origin = {
          ...source,
          node: String(node),
          namespace: typeof task === "string" ? task.split("|") : namespace,
        };
        const updates = this.#tracker.append(chunk, event.attempt);
        return updates.flatMap((update) => this.#messages.encode(origin, update, event.attempt > 1));
      }
      case "updates":
        return Object.entries(data as object).flatMap(([node, values]) =>
          node === "__metadata__" ? [] : this.#convertUpdate({ ...source, node }, values),
        );
      case "values":
        if (event.seq === 0) return [{ ...source, method: mode, data }];
        if (event.ns === "") this.#storedMessageIds = new Set(findMessages(data).map(({ id }) => id));
        this.#heldValues = { ...source, method: mode, data };
        return [];
      case "commit":
        return this.#convertCheckpoint(source, data as CheckpointEventData);
      case "custom":
        return [{ ...source, method: mode, data: isObject(data) && "name" in data ? data : { payload: data } }];
      case "tasks":
        return [{ ...source, method: mode, data }];
      default:
        return [];
    }
  }

  #forward({ seq, method, params: { timestamp, ...params } }: HostedEvent): EventDraft[] {
    // Interrupts are reported at the run's end, once they are stored and can be answered.
    const isInterrupt =
      params.node === "__interrupt__" ||
      (method === "values" && isObject(params.data) && "__interrupt__" in params.data);
    if (
      isInterrupt ||
      method === "input.requested" ||
      (params.namespace.length === 0 && storedMethods.includes(method))
    )
      return [];
    const draft = { ...params, key: `${timestamp}.${seq}`, method };
    if (method === "messages") return this.#messages.forward(draft);
    if (method === "updates" && isObject(params.data)) return [{ ...draft, data: params.data.values }];
    if ([...storedMethods, "tools", "tasks", "custom"].includes(method)) return [draft];
    // Any other method is the channel of a stream transformer.
    return [{ ...draft, method: "custom", data: { name: method.replace(/^custom:/, ""), payload: params.data } }];
  }

  #convertUpdate(source: EventSource, values: unknown): EventDraft[] {
    const { key, node, namespace } = source;
    const hasToolEvents = this.#decoder.isHosted && detailsOf(this.#run).streamModes?.includes("protocol");
    const added = findMessages(values).filter(({ id }) => !this.#storedMessageIds.has(id));
    const events = added.flatMap((message, index) => [
      ...(message.type === "ai"
        ? this.#complete({ key: `${key}.${index}`, node, namespace: [...namespace, `${node}:${key}`] }, message)
        : []),
      ...(hasToolEvents
        ? []
        : toToolEvents(message).map((data, nth) => ({
            ...source,
            key: `${key}.${index}.tool${nth}`,
            method: "tools",
            data,
          }))),
    ]);
    return [...events, { ...source, method: "updates", data: values }];
  }

  #complete(source: EventSource, message: FlatMessage): EventDraft[] {
    const remainder = { ...source, key: `${source.key}.remainder` };
    const updates = this.#tracker.complete([message]);
    return updates.flatMap((update) =>
      update.type === "delta"
        ? this.#messages.encode(remainder, update).map((draft): EventDraft => ({ ...draft, isFromStore: true }))
        : this.#messages.encode(source, update),
    );
  }

  #convertCheckpoint(
    source: EventSource,
    { checkpointId: id, parentId, step, source: cause }: CheckpointEventData,
  ): EventDraft[] {
    const values = this.#heldValues;
    this.#heldValues = undefined;
    const data = {
      id,
      parent_id: parentId ?? undefined,
      step: toWireStep(step, this.#decoder.isHosted),
      source: cause,
    };
    return values ? [{ ...source, method: "checkpoints", data }, values] : [];
  }

  #keyOf({ id, seq, attempt, taskId, data }: JoinedEvent, mode: string): string {
    const isToken = mode === "messages" || mode === "protocol-token";
    const { buffered, last }: Partial<Cursor> = isToken && id !== "" ? readCursor("id", id) : {};
    if (last) return `${last.epoch}.${last.index}`;
    // If the token has no number, a client that changes replica gets the message from a new start.
    if (buffered) return `${buffered.feed}.${buffered.number}`;
    const name = `${mode}.${seq > 0 ? seq : hashJson([attempt, taskId, data], 16)}`;
    const count = (this.#occurrences.get(name) ?? 0) + 1;
    this.#occurrences.set(name, count);
    return `${name}.${count}`;
  }

  #lifecycle(event: string, error?: string): EventDraft {
    return {
      key: `${event}.${this.#attempt}`,
      method: "lifecycle",
      namespace: [],
      data: { event, graph_name: this.#run.graph.name, error },
    };
  }

  #assignSeqs(drafts: readonly EventDraft[]): SequencedEvent[] {
    return drafts.map((draft) => ({ ...draft, seq: ++this.#seq }));
  }
}

function toToolEvents(message: FlatMessage): object[] {
  const { type, tool_calls = [], tool_call_id, status, content } = message;
  if (type !== "tool")
    return tool_calls.map(({ id, name, args }) => ({
      event: "tool-started",
      tool_call_id: id,
      tool_name: name,
      input: args,
    }));
  return [
    status === "error"
      ? { event: "tool-error", tool_call_id, message: content }
      : { event: "tool-finished", tool_call_id, output: message },
  ];
}
