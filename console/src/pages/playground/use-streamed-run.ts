import type { JsonValue } from "@bufbuild/protobuf";
import { useEffect, useState } from "react";
import { MessageTracker } from "../../../../src/storage/feed/message-tracker.ts";
import { toChatMessage } from "../../api/chat-messages.ts";
import { client, isDisconnected } from "../../api/client.ts";
import { EventKind, fromValue, isObject, type JoinedEvent, type RunResult } from "../../api/messages.ts";
import { liveRefreshMs } from "../../api/queries.ts";

export interface StreamedRun {
  /** The last committed state. */
  readonly values: JsonValue;
  /** The text that models have streamed since then. */
  readonly draft: string;
  readonly result?: RunResult;
  readonly error?: unknown;
}

type TextTracker = MessageTracker<{ readonly id: string; readonly text: string }, string, never>;
type Update = (change: (current: StreamedRun) => StreamedRun) => void;

export const streamOptions = { events: [EventKind.VALUES, EventKind.MESSAGES], mergeTokens: true };

/** `after` is where an answer has continued the run. */
export function useStreamedRun(runId: string | undefined, after = ""): StreamedRun {
  const [streamed, update] = useState<StreamedRun>({ values: null, draft: "" });
  useEffect(() => {
    // The previous run's state stays visible until the next one commits.
    update(({ values }) => ({ values: runId ? values : null, draft: "" }));
    const stop = new AbortController();
    if (runId) void followRun(runId, after, update, stop.signal);
    return () => stop.abort();
  }, [runId, after]);
  return streamed;
}

/** Streams until the run ends, and resumes after the last event if the connection breaks. */
async function followRun(runId: string, start: string, update: Update, signal: AbortSignal): Promise<void> {
  // Stored messages arrive with the state, so no draft is ever completed.
  const tracker: TextTracker = new MessageTracker({
    append: (draft = "", { text }) => draft + text,
    remainder: () => [],
  });
  for (let after = start; !signal.aborted; await new Promise((resolve) => setTimeout(resolve, liveRefreshMs))) {
    try {
      for await (const { frame } of client.join({ runId, after, ...streamOptions }, { signal, timeoutMs: 0 })) {
        if (frame.case === "end") {
          const result = frame.value;
          return update(({ values }) => ({
            values: fromValue(result.output, result.outputJson) ?? values,
            draft: "",
            result,
          }));
        }
        if (frame.case !== "event" && frame.case !== "gap") continue;
        after = frame.value.id || after;
        const event = frame.value;
        const data = fromValue(event.data, event.dataJson);
        trackEvent(tracker, event, data);
        const draft = [...tracker.drafts.values()].filter(Boolean).join("\n\n");
        update(({ values }) => ({ values: event.kind === EventKind.VALUES ? data : values, draft }));
      }
    } catch (error) {
      if (!signal.aborted) update((current) => ({ ...current, error }));
      if (!isDisconnected(error)) return;
    }
  }
}

function trackEvent(tracker: TextTracker, { kind, attempt, taskId }: JoinedEvent, data: JsonValue): void {
  const chunk = Array.isArray(data) ? data[0] : data;
  if (kind === EventKind.VALUES || kind === EventKind.RETRACT) tracker.endStep();
  else if (kind === EventKind.GAP) tracker.gap(attempt);
  else if (isObject(chunk)) {
    const id = String(chunk.id ?? taskId);
    if (chunk.type === "retract") tracker.retract(id);
    else
      tracker.append(
        { id, text: chunk.type === "text-delta" ? String(chunk.delta) : toChatMessage(chunk, "").text },
        attempt,
      );
  }
}
