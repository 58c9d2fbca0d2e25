/** Stream protocol v2: a subscription to a thread, which replays recent events and stays open across runs. */

import { invalid } from "../../../../errors.ts";
import { isObject } from "../../../../run/request/field-validators.ts";
import { isTerminal } from "../../../../run/run-record.ts";
import type { ApiCall } from "../../request/api-call-context.ts";
import { RequestFields } from "../../request/request-fields.ts";
import { toPublicId } from "../../request/zone-prefixed-ids.ts";
import type { FoundRun } from "../../runs/find-runs.ts";
import { detailsOf } from "../../runs/run-views.ts";
import type { EventBatches, ServerSentEvent } from "../event-stream-response.ts";
import { type SequencedEvent, V2EventEncoder } from "./event-encoder.ts";
import { isLifecycleWatcher, isMessageView, onlyAppendsText, selectMessageEnds } from "./missed-run-events.ts";
import { encodeRun, keepTokenBoundaries, readInterruptedMessages } from "./run-stream.ts";

export interface Subscription {
  readonly channels: readonly string[];
  readonly namespaces: readonly (readonly string[])[];
  readonly depth: number;
  readonly since: number | undefined;
}

/** Finished runs are sent in few writes, because the SDK stops at a run's end unless more follows at once. */
const maxBatchEvents = 200;
const failureGraceMs = 1_000;

export function readSubscription(fields: RequestFields): Subscription {
  const channels = fields.strings("channels");
  if (!channels?.length) throw invalid("channels", "must name at least one channel");
  return {
    channels,
    namespaces: (fields.list("namespaces") ?? []).map(
      (path) => new RequestFields({ namespaces: path }).strings("namespaces") ?? [],
    ),
    depth: fields.integer("depth") ?? Number.POSITIVE_INFINITY,
    since: fields.integer("since"),
  };
}

/**
 * `useStream` of SDK 1.11 takes the next end of any run for that of its own. A page that submits as it loads must not get the
 * previous failure in between, so the replay of a failure waits this long for a new run.
 */
export function failureGraceOf(subscription: Subscription): number {
  return isUseStream(subscription) ? failureGraceMs : 0;
}

function isUseStream({ channels, depth, since }: Subscription): boolean {
  return since === undefined && (isLifecycleWatcher(channels) || isMessageView(channels, depth));
}

export async function* streamThreadV2(
  call: ApiCall,
  batches: AsyncIterable<FoundRun[]>,
  subscription: Subscription,
  signal: AbortSignal,
): EventBatches {
  const { channels, depth } = subscription;
  const toWire = (run: FoundRun, events: readonly SequencedEvent[], timestamp: number = run.createdAtMs) =>
    events
      .filter((event) => matches(subscription, event))
      .map((event) => toWireEvent(toPublicId(call, run.runId), event, timestamp));
  const watchesLifecycle = subscription.since === undefined && isLifecycleWatcher(channels);
  let ordinal = 0;
  let isReplay = true;
  for await (const runs of batches) {
    const first = isReplay && subscription.since === undefined ? firstToReplay(runs) : 0;
    const unsent: ServerSentEvent[] = [];
    const missedEnds: ServerSentEvent[] = [];
    for (const [index, run] of runs.entries()) {
      ordinal = Math.max(ordinal + 1, detailsOf(run).ordinal ?? 0);
      if (index < first && isLifecycleWatcher(channels))
        missedEnds.push(...toWire(run, new V2EventEncoder(run, undefined, ordinal).end({ run, interrupts: [] })));
      if (index === first - 1 && isMessageView(channels, depth)) {
        for await (const events of encodeRun(call, run, { ordinal, showsMessages: false }, signal))
          unsent.push(...toWire(run, selectMessageEnds(events)));
      }
      if (index === first - 1 && onlyAppendsText(channels))
        unsent.push(...toWire(run, await readInterruptedMessages(call, run, ordinal, signal)));
      if (index < first) continue;
      const isFinished = isTerminal(run.status);
      const isHistory = isReplay && isFinished && index < runs.length - 1;
      // A run that has asked a question is running again whenever a sleep or a child wakes another of its tasks.
      const isAnswered = isReplay && index < runs.length - 1 && detailsOf(runs[index + 1]!).isAnswer;
      const showsMessages = !isHistory && channels.includes("messages");
      // A resumed native run may have only tokens before its first commit, and would be `running` too late.
      const isLifecycleOnly = watchesLifecycle && call.graphs.get(run.graph.name)?.plan.hosted === true;
      const encoded = encodeRun(call, run, { ordinal, showsMessages, isLifecycleOnly }, signal);
      for await (const events of onlyAppendsText(channels) ? keepTokenBoundaries(call, run, encoded) : encoded) {
        if ((isHistory || isAnswered) && isUseStream(subscription) && events.at(-1)?.key === "end") {
          const end = toWire(run, events.splice(-1));
          if (isLifecycleWatcher(channels)) missedEnds.push(...end);
        }
        // Clients ignore events that are older than the state they have loaded.
        const timestamp = isHistory ? run.createdAtMs : call.ports.clock.wallMs();
        unsent.push(...toWire(run, events, timestamp));
        const last = events.at(-1);
        if (last?.key === "end") {
          // Older SDKs take the first end as that of their own run, so the missed ones follow it.
          unsent.push(...missedEnds.splice(0));
          if (isUseStream(subscription)) unsent.push(...toWire(run, [flushEventAfter(last)], timestamp));
        }
        if (unsent.length > (isFinished ? maxBatchEvents : 0)) yield unsent.splice(0);
      }
    }
    if (unsent.length > 0) yield unsent;
    isReplay = false;
  }
}

/**
 * The SDK would mistake an earlier run's end for that of the run it has just started, so a busy thread's finished runs are
 * left out. Those that the current run was queued behind are not, because a reconnecting client may still await their end.
 */
function firstToReplay(runs: readonly FoundRun[]): number {
  let first = runs.findIndex(({ status }) => !isTerminal(status));
  while (first > 0 && detailsOf(runs[first]!).wasQueued) first--;
  return first;
}

/**
 * `useStream` pauses between the events of a run that it did not start, and a run's end does not resume it. That end would
 * stay queued until the next `submit()`, which would take it for its own. This event resumes it and belongs to no message.
 */
function flushEventAfter(end: SequencedEvent): SequencedEvent {
  return { key: "flush", seq: end.seq + 1, method: "messages", namespace: [], data: { event: "usage" } };
}

function matches(
  { channels, namespaces, depth, since = 0 }: Subscription,
  { method, namespace, data, seq }: SequencedEvent,
): boolean {
  const isNamed = method === "custom" && isObject(data) && channels.includes(`custom:${data.name}`);
  if (seq <= since || !(isNamed || channels.includes(method.split(".")[0]!))) return false;
  // A label without a task ID matches every task of that node.
  const isUnder = (prefix: readonly string[]) =>
    namespace.length - prefix.length <= depth &&
    prefix.every((label, at) => label === namespace[at] || label === namespace[at]?.split(":")[0]);
  return namespaces.length === 0 || namespaces.some(isUnder);
}

function toWireEvent(
  runId: string,
  { key, seq, method, isFromStore: _isFromStore, ...params }: SequencedEvent,
  timestamp: number,
): ServerSentEvent {
  // The SDK reads the run's ID from event IDs of this form.
  const id = `synth:${encodeURIComponent(runId)}:${key}`;
  return { event: method, id, data: { type: "event", event_id: id, seq, method, params: { ...params, timestamp } } };
}
