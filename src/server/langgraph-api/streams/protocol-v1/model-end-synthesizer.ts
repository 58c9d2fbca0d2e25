import { isObject } from "../../../../run/request/field-validators.ts";
import type { MessageTuple } from "../chunk-decoder.ts";
import type { ServerSentEvent } from "../event-stream-response.ts";
import { retractionEvent } from "./model-call-tracker.ts";

const modelEnd: ServerSentEvent = {
  event: "events",
  data: { event: "on_chat_model_end", name: "", run_id: "", tags: [], metadata: {}, data: {} },
};

/**
 * Supplies the `on_chat_model_end` events that a v1 stream with the mode `events` lacks: a hosted graph's can be lost in a
 * failover, and a native graph has none. AG-UI clients fail a run in which a message or tool call never ends.
 */
export class ModelEndSynthesizer {
  readonly #isHosted: boolean;
  #isOpen: boolean;
  /** Clients ignore `messages` events once they have received tokens as `events`. */
  #hasModelEvents = false;

  constructor({ isHosted, isResumed }: { readonly isHosted: boolean; readonly isResumed: boolean }) {
    this.#isHosted = isHosted;
    this.#isOpen = isResumed;
  }

  amend(events: readonly ServerSentEvent[]): ServerSentEvent[] {
    // A repeated `metadata` event announces a retraction.
    const hasRetraction = events.some(({ event }) => event === "metadata");
    const state = events.filter(({ event }) => event === "values");
    // AG-UI cannot withdraw text, but its adapter replaces all messages with the state when a subgraph starts or ends.
    const refresh = hasRetraction ? [retractionEvent("retract|retract"), ...state, retractionEvent("")] : [];
    return [...events, ...refresh].flatMap((event) => {
      const isEndDue = this.#isOpen && this.#endsMessage(event);
      if (isEndDue) this.#isOpen = false;
      this.#track(event);
      return isEndDue ? [modelEnd, event] : [event];
    });
  }

  #endsMessage({ event, data }: ServerSentEvent): boolean {
    if (["metadata", "error", "end"].includes(event)) return true;
    if (this.#isHosted) return false;
    const startsToolCall = event === "messages" && (data as MessageTuple)[0].tool_call_chunks?.[0]?.name !== undefined;
    return startsToolCall || event === "values";
  }

  #track({ event, data }: ServerSentEvent): void {
    if (event === "messages" && !this.#hasModelEvents) this.#isOpen ||= (data as MessageTuple)[0].type === "ai";
    if (event !== "events" || !isObject(data)) return;
    if (data.event === "on_chat_model_end") this.#isOpen = false;
    if (data.event !== "on_chat_model_stream") return;
    this.#isOpen = true;
    this.#hasModelEvents = true;
  }
}
