/** Stream protocol v1: the events of one run, which any replica can resume from `Last-Event-ID`. */

import type { JoinFrame, OnDisconnect } from "../../../../run/api/runs-api.ts";
import { compareCursors, readCursor, rewindToStart } from "../../../../storage/feed/cursor.ts";
import { hash } from "../../../../util/string-hash.ts";
import { omitUndefined } from "../../../http/request-body.ts";
import type { ApiCall } from "../../request/api-call-context.ts";
import { isMessagesMode, toEventKinds } from "../../request/stream-modes.ts";
import type { FoundRun } from "../../runs/find-runs.ts";
import { detailsOf } from "../../runs/run-views.ts";
import type { MessageTuple } from "../chunk-decoder.ts";
import { EarlierMessageReader } from "../earlier-message-reader.ts";
import type { EventBatches, ServerSentEvent } from "../event-stream-response.ts";
import { joinRun } from "../join-run.ts";
import { V1EventEncoder } from "./event-encoder.ts";
import { ModelEndSynthesizer } from "./model-end-synthesizer.ts";

export interface RunStreamOptions {
  readonly onDisconnect: OnDisconnect;
  /** Default: the modes that the run was created with. */
  readonly modes?: readonly string[] | undefined;
  readonly lastEventId?: string | undefined;
}

const firstEventId = "0";
const finalEventId = "end";
/**
 * Clients append `messages` events, so one must not be repeated if the connection breaks before the rest of its frame. Its ID
 * is the previous frame's, with this suffix.
 */
const messageSuffix = /![0-9a-f]{16}$/;

export async function* streamRun(
  call: ApiCall,
  run: FoundRun,
  options: RunStreamOptions,
  signal: AbortSignal,
): EventBatches {
  const { onDisconnect, lastEventId, modes = detailsOf(run).streamModes ?? ["values"] } = options;
  if (lastEventId === finalEventId) return;
  const after = !lastEventId || lastEventId === "-1" ? undefined : lastEventId.replace(messageSuffix, "");
  let frameId = after ?? firstEventId;
  const encoder = new V1EventEncoder(call, run, modes, after);
  const isHosted = call.graphs.get(run.graph.name)?.plan.hosted === true;
  const modelEnds = modes.includes("events")
    ? new ModelEndSynthesizer({ isHosted, isResumed: after !== undefined })
    : undefined;
  const earlierMessages = modes.some(isMessagesMode) ? new EarlierMessageReader(call, run) : undefined;
  const events = toEventKinds(modes);
  const hasTokens = earlierMessages !== undefined || (isHosted && modes.includes("events"));
  if (hasTokens && after && readCursor("Last-Event-ID", after).open)
    await restoreDrafts(encoder, joinRun(call, run, { after: rewindToStart(after), events }, signal), after);
  const frames = joinRun(call, run, omitUndefined({ after, onDisconnect, events }), signal);
  // Joining precedes the first event, so that a client that disconnects right after it still cancels the run.
  const first = frames.next();
  first.catch(() => undefined);
  try {
    if (after === undefined) yield [{ ...encoder.metadata(1), id: firstEventId }];
    for (let next = await first; !next.done; next = await frames.next()) {
      const frame = next.value;
      if (earlierMessages) encoder.skipMessages(await earlierMessages.readIds(frame));
      const encoded = frame.type === "end" ? encoder.end(frame) : encoder.encode(frame);
      const batch = modelEnds?.amend(encoded) ?? encoded;
      const last = batch.pop();
      if (!last) continue;
      const leading = batch.map((event) => withMessageId(event, frameId));
      const received = leading.findIndex(({ id }) => id !== undefined && id === lastEventId) + 1;
      const id = frame.type === "end" ? finalEventId : frame.id;
      frameId = id || frameId;
      yield [...leading.slice(received), { ...last, id }];
    }
  } finally {
    await frames.return();
  }
}

function withMessageId(event: ServerSentEvent, frameId: string): ServerSentEvent {
  const message = event.event.split("|")[0] === "messages" && (event.data as MessageTuple)[0];
  return message && message.type !== "remove" ? { ...event, id: `${frameId}!${hash(JSON.stringify(message))}` } : event;
}

/** Gives the encoder the events that a client has already received, so that it knows what the client shows. */
async function restoreDrafts(encoder: V1EventEncoder, frames: AsyncIterable<JoinFrame>, after: string): Promise<void> {
  const target = readCursor("Last-Event-ID", after);
  for await (const frame of frames) {
    if (frame.type === "end") return encoder.forgetDrafts(frame.run.attempt);
    const place = frame.id === "" ? "before" : compareCursors(readCursor("id", frame.id), target);
    if (place === "after") return encoder.forgetDrafts(frame.attempt);
    encoder.encode(frame);
    if (place === "same") return encoder.hasGap ? encoder.forgetDrafts(frame.attempt) : undefined;
  }
}
