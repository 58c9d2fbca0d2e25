/** Converts one run's events to the server-sent events of stream protocol v1. */

import type { JoinedEvent, RunResult } from "../../../../run/api/runs-api.ts";
import { hiddenTag } from "../../../../run/events/run-event.ts";
import { isObject } from "../../../../run/request/field-validators.ts";
import type { CheckpointEventData } from "../../../../storage/checkpoint/format/checkpoint-body.ts";
import { isFromStore, readCursor } from "../../../../storage/feed/cursor.ts";
import { type FlatMessage, findMessages, toClientValues } from "../../graphs/message-conversion.ts";
import type { ApiCall } from "../../request/api-call-context.ts";
import { hasEntries } from "../../request/metadata-filters.ts";
import { toPublicId } from "../../request/zone-prefixed-ids.ts";
import type { FoundRun } from "../../runs/find-runs.ts";
import { detailsOf, failureOf, wireStatuses } from "../../runs/run-views.ts";
import { toCheckpoint } from "../../threads/state-views.ts";
import { ChunkDecoder, type DecodedChunk, type MessageTuple } from "../chunk-decoder.ts";
import type { ServerSentEvent } from "../event-stream-response.ts";
import { FlatMessageTracker, type FlatUpdate } from "../flat-message-tracker.ts";
import { mergeMessageChunks } from "../merge-message-chunks.ts";
import { type CallbackEvent, ModelCallTracker } from "./model-call-tracker.ts";

interface Origin {
  readonly path: readonly string[];
  readonly metadata: MessageTuple[1];
}

/** Has neither ID if a whole attempt was lost. */
interface Retraction {
  readonly messageId?: string;
  readonly callId?: string;
}

export class V1EventEncoder {
  readonly #call: ApiCall;
  readonly #run: FoundRun;
  readonly #modes: readonly string[];
  readonly #decoder: ChunkDecoder;
  readonly #isResumed: boolean;
  readonly #tracker: FlatMessageTracker = new FlatMessageTracker();
  readonly #modelCalls: ModelCallTracker = new ModelCallTracker();
  /** Each draft's latest chunk, or for the mode `messages` all of its chunks merged. */
  readonly #drafts: Map<string, Origin & { readonly message: FlatMessage }> = new Map();
  /** True if the client may show drafts from an earlier connection that this encoder does not know. */
  #hasUnknownDrafts = false;
  /** True if the current superstep's tokens may not have reached the client. */
  #isDisrupted = false;
  #commitSeq = 0;
  #lastValues: unknown;

  constructor(call: ApiCall, run: FoundRun, modes: readonly string[], after: string | undefined) {
    this.#call = call;
    this.#run = run;
    this.#modes = modes;
    this.#isResumed = after !== undefined;
    this.#decoder = new ChunkDecoder(call.graphs.get(run.graph.name));
  }

  /** Marks messages as already stored, so that they are not streamed if a node returns them. */
  skipMessages(ids: readonly string[]): void {
    this.#tracker.markStored(ids);
  }

  get hasGap(): boolean {
    return this.#tracker.isWithholding;
  }

  /** Records that the client's drafts could not be reconstructed. They are replaced when their step restarts or ends. */
  forgetDrafts(attempt: number): void {
    this.#endStep();
    this.#tracker.gap(attempt);
    if (this.#decoder.isHosted && this.#modes.includes("events")) this.#modelCalls.expectUnknownCalls();
    this.#hasUnknownDrafts = true;
    this.#isDisrupted = true;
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
        return this.#retract(event.attempt, data as Retraction);
      case "events":
        if (!this.#modes.includes(mode)) return [];
        return [...this.#modelCalls.observe(data as CallbackEvent, event.attempt), ...this.#encodeIfRequested(chunk)];
      case "gap":
        this.#isDisrupted = true;
        this.#tracker.gap(event.attempt);
        return [];
      case "messages": {
        const [message, metadata] = data as MessageTuple;
        return this.#encodeUpdates(this.#tracker.append(message, event.attempt), { path, metadata });
      }
      case "updates":
        return [
          ...(path.length === 0 ? this.#completeMessages(event, data as object) : []),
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
    if (this.#commitSeq !== 0 && seq !== this.#commitSeq) this.#endStep();
    // A task can report while its siblings still stream.
    const isEarly = kind === "updates" && id !== "" && readCursor("id", id).early !== undefined;
    this.#commitSeq = ns === "" && !isEarly ? seq : 0;
  }

  #endStep(): void {
    this.#tracker.markStored(this.#tracker.endStep());
    this.#drafts.clear();
    this.#modelCalls.endStep();
    this.#commitSeq = 0;
    this.#hasUnknownDrafts = false;
    this.#isDisrupted = false;
  }

  /** Resending `metadata` announces the new attempt, and resending `values` removes drafts whose IDs are unknown. */
  #retract(attempt: number, { messageId, callId }: Retraction): ServerSentEvent[] {
    this.#isDisrupted = true;
    const resets = this.#tracker.retract(messageId);
    const calls = this.#modelCalls.retract(callId);
    if (resets.length === 0 && calls.length === 0 && !this.#hasUnknownDrafts) return [];
    return [
      ...this.#encodeUpdates(resets, { path: [], metadata: {} }),
      this.metadata(attempt),
      ...calls,
      ...(this.#lastValues ? this.#encodeIfRequested({ path: [], mode: "values", data: this.#lastValues }) : []),
    ];
  }

  /** LangGraph streams every message that a node returns. A native graph streams only a model's tokens. */
  #completeMessages({ id, node, cached }: JoinedEvent, update: object): ServerSentEvent[] {
    const added = this.#newMessages(Object.values(update)).filter(({ type }) => type === "ai" || type === "tool");
    const updates = this.#tracker.complete(added);
    const wasMissed = this.#isDisrupted || (id !== "" && isFromStore(readCursor("id", id)));
    if (cached || (this.#decoder.isHosted && !wasMissed)) return [];
    return this.#encodeUpdates(updates, { path: [], metadata: { langgraph_node: node, tags: [] } });
  }

  #encodeUpdates(updates: readonly FlatUpdate[], origin: Origin): ServerSentEvent[] {
    return updates.flatMap((update) => {
      if (update.type === "delta") return this.#encodeChunk(update.chunk, origin);
      if (update.type === "complete" && update.isStreamed) return [];
      const removal = update.type === "reset" || this.#hasUnknownDrafts ? this.#encodeRemoval(update.id, origin) : [];
      this.#drafts.delete(update.id);
      if (update.type === "reset") return removal;
      return [...removal, ...this.#encodeChunk(update.type === "start" ? update.chunk : update.message, origin)];
    });
  }

  /** Clients append every chunk with the same ID, unless a `remove` message comes in between. */
  #encodeRemoval(id: string, fallback: Origin): ServerSentEvent[] {
    const { path, metadata } = this.#drafts.get(id) ?? fallback;
    const data = [{ type: "remove", id, content: "" }, metadata];
    return this.#modes.includes("messages-tuple") ? [{ event: this.#eventName("messages", path), data }] : [];
  }

  #encodeChunk(chunk: FlatMessage, { path, metadata }: Origin): ServerSentEvent[] {
    const events: ServerSentEvent[] = this.#modes.includes("messages-tuple")
      ? [{ event: this.#eventName("messages", path), data: [chunk, metadata] }]
      : [];
    const previous = this.#drafts.get(chunk.id)?.message;
    const isHidden = Array.isArray(metadata.tags) && metadata.tags.includes(hiddenTag);
    const accumulates = this.#modes.includes("messages") && !isHidden;
    const message = accumulates ? mergeMessageChunks(previous, chunk) : chunk;
    if (accumulates) {
      if (!previous) events.push({ event: "messages/metadata", data: { [chunk.id]: { metadata } } });
      if (chunk.type === "ai") events.push({ event: "messages/partial", data: [message] });
    }
    this.#drafts.set(chunk.id, { path, metadata, message });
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
