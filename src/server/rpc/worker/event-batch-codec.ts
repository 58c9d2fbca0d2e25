/**
 * Converts the events of one link to and from protobuf. Both ends remember each run's latest packed event, so a
 * message's IDs and metadata cross the link once and its later tokens carry only their text.
 */

import { create } from "@bufbuild/protobuf";
import { invalid } from "../../../errors.ts";
import { continuesTokens, countTokens } from "../../../run/events/packed-model-tokens.ts";
import type { EventKind, RunEvent } from "../../../run/events/run-event.ts";
import { eventFromWire, eventToWire } from "../conversion/common-proto-messages.ts";
import { type EventBatch, EventBatchSchema } from "../gen/agentmatic/v1/worker_pb.ts";
import { StateDeltaCodec } from "./state-delta-codec.ts";

export class EventBatchCodec {
  readonly states: StateDeltaCodec = new StateDeltaCodec();
  readonly #lastPacked: Map<string, RunEvent> = new Map();

  encode(events: readonly RunEvent[]): EventBatch {
    const batch = create(EventBatchSchema);
    // Continuations are decoded first, so a run can have none after a full event.
    const runsWithFullEvent = new Set<string>();
    for (const event of events) {
      const { runId, tokens } = event;
      const last = this.#lastPacked.get(runId);
      if (tokens && last && continuesTokens(last, event) && !runsWithFullEvent.has(runId)) {
        batch.continuedRunIds.push(runId);
        batch.continuedTokens.push(tokens.text);
      } else {
        batch.events.push(
          eventToWire(carriesState(event) ? { ...event, data: this.encodeState(event.data, event.kind) } : event),
        );
        runsWithFullEvent.add(runId);
      }
      if (tokens) this.#lastPacked.set(runId, event);
    }
    return batch;
  }

  /** Throws `InvalidArgument` for an invalid event, or for tokens that continue no message. */
  decode(batch: EventBatch): RunEvent[] {
    const events = batch.continuedRunIds.map((runId, index): RunEvent => {
      const last = this.#lastPacked.get(runId);
      const text = batch.continuedTokens[index];
      if (!last?.tokens || !text) throw invalid(`continued_tokens[${index}]`, "must continue an earlier packed event");
      const event = { ...last, tokens: { offset: last.tokens.offset, text } };
      if (last.stamp) event.stamp = { ...last.stamp, index: last.stamp.index + countTokens(text) };
      this.#lastPacked.set(runId, event);
      return event;
    });
    for (const [index, message] of batch.events.entries()) {
      const event = eventFromWire(`events[${index}]`, message);
      // The template is copied because it is a view that would keep the whole network message in memory.
      if (event.tokens) this.#lastPacked.set(event.runId, { ...event, data: new Uint8Array(event.data) });
      events.push(carriesState(event) ? { ...event, data: this.decodeState(event.data) } : event);
    }
    return events;
  }

  encodeState(state: Uint8Array, kind: EventKind = "values"): Uint8Array {
    // A hosted graph's own chunks may order the keys of a message differently from its commits.
    return this.states.encode(state, kind === "custom" ? 1 : 0);
  }

  decodeState(encoded: Uint8Array): Uint8Array {
    return this.states.decode(encoded);
  }

  /** Both ends call this at a run's `end` frame. */
  forget(runId: string): void {
    this.#lastPacked.delete(runId);
  }
}

/** A task's input is the state too, and hosted graphs report their tasks in `custom` events. */
function carriesState({ kind, tokens }: RunEvent): boolean {
  return !tokens && kind !== "messages" && kind !== "updates";
}
