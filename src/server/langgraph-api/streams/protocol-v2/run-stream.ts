/** One run's part of a v2 subscription. */

import type { JoinOptions } from "../../../../run/api/runs-api.ts";
import type { ApiCall } from "../../request/api-call-context.ts";
import { allEventKinds } from "../../request/stream-modes.ts";
import type { FoundRun } from "../../runs/find-runs.ts";
import { EarlierMessageReader } from "../earlier-message-reader.ts";
import { joinRun } from "../join-run.ts";
import { AbandonedMessageRemover } from "./abandoned-message-remover.ts";
import { type SequencedEvent, V2EventEncoder } from "./event-encoder.ts";
import { continuationsOf } from "./missed-run-events.ts";
import { TokenBoundaryLog } from "./token-boundary-log.ts";

interface EncodeOptions {
  readonly ordinal: number;
  readonly showsMessages: boolean;
  /** Set if the subscription discards state and tokens, which then need not all be decoded. */
  readonly isLifecycleOnly?: boolean;
}

/** Clients drop repeated events by ID, so every replica must split the text in the same way. */
const allEvents: JoinOptions = { events: allEventKinds, output: false, mergeTokens: false };
/** Checkpoints advance the sequence numbers, and custom events carry the lifecycle of hosted subgraphs. */
const lifecycleEvents: JoinOptions = { events: ["checkpoints", "custom"], output: false, mergeTokens: true };

/** How long a run is followed after its client has disconnected. */
const maxFollowMs = 600_000;
const maxFollowedRuns = 1_000;

const followedRuns: WeakMap<ApiCall["graphs"], Set<string>> = new WeakMap();

export async function* encodeRun(
  call: ApiCall,
  run: FoundRun,
  { ordinal, showsMessages, isLifecycleOnly }: EncodeOptions,
  signal: AbortSignal,
): AsyncGenerator<SequencedEvent[], void> {
  const graph = call.graphs.get(run.graph.name);
  const encoder = new V2EventEncoder(run, graph, ordinal);
  const abandoned = showsMessages
    ? new AbandonedMessageRemover(call, run.runId, graph?.plan.hosted === true)
    : undefined;
  await abandoned?.load();
  const earlierMessages = new EarlierMessageReader(call, run);
  // A queued run is not `running` until its first event.
  const start = encoder.start();
  for await (const frame of joinRun(call, run, isLifecycleOnly ? lifecycleEvents : allEvents, signal)) {
    encoder.skipMessages(await earlierMessages.readIds(frame));
    const events = frame.type === "end" ? encoder.end(frame) : encoder.encode(frame);
    yield [...start.splice(0), ...(abandoned?.amend(frame, events) ?? events)];
  }
}

export async function* keepTokenBoundaries(
  call: ApiCall,
  run: FoundRun,
  batches: AsyncIterable<SequencedEvent[]>,
): AsyncGenerator<SequencedEvent[], void> {
  const log = new TokenBoundaryLog(call, run.runId);
  let hasEnded = false;
  try {
    for await (const events of batches) {
      log.record(events);
      hasEnded = events.at(-1)?.key === "end";
      yield await log.restore(events);
    }
  } finally {
    if (!hasEnded && log.openIds.length > 0) {
      log.markInterrupted(log.openIds);
      // If this fails, the client gets the stored message as a new one.
      followRun(call, run).catch(() => {});
    }
  }
}

/** Records the rest of a run's messages for a client that has disconnected. */
async function followRun(call: ApiCall, run: FoundRun): Promise<void> {
  const followed = followedRuns.get(call.graphs) ?? new Set();
  // Tenants may use the same run ID.
  const key = `${run.runId}/${run.createdAtMs}`;
  if (followed.has(key) || followed.size >= maxFollowedRuns) return;
  followedRuns.set(call.graphs, followed.add(key));
  const timeout = new AbortController();
  const cancelTimeout = call.ports.timers.after(maxFollowMs, () => timeout.abort());
  const log = new TokenBoundaryLog(call, run.runId);
  try {
    for await (const events of encodeRun(call, run, { ordinal: 0, showsMessages: false }, timeout.signal))
      log.record(events);
  } finally {
    cancelTimeout();
    followed.delete(key);
  }
}

/** Returns the events that complete a skipped run's messages at a client that disconnected during them. */
export async function readInterruptedMessages(
  call: ApiCall,
  run: FoundRun,
  ordinal: number,
  signal: AbortSignal,
): Promise<SequencedEvent[]> {
  const log = new TokenBoundaryLog(call, run.runId);
  const ids = await log.readInterruptedIds();
  if (ids.length === 0) return [];
  const select = continuationsOf(ids);
  const selected: SequencedEvent[][] = [];
  for await (const events of encodeRun(call, run, { ordinal, showsMessages: false }, signal))
    selected.push((await log.restore(events)).flatMap(select));
  return selected.flat();
}
