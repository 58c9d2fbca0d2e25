import type { JsonValue } from "@bufbuild/protobuf";
import { useEffect, useState } from "react";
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

type Update = (change: (current: StreamedRun) => StreamedRun) => void;

export const streamOptions = { events: [EventKind.VALUES, EventKind.MESSAGES], mergeTokens: true };

export function useStreamedRun(runId: string | undefined): StreamedRun {
  const [streamed, update] = useState<StreamedRun>({ values: null, draft: "" });
  useEffect(() => {
    // The previous run's state stays visible until the next one commits.
    update(({ values }) => ({ values: runId ? values : null, draft: "" }));
    const stop = new AbortController();
    if (runId) void followRun(runId, update, stop.signal);
    return () => stop.abort();
  }, [runId]);
  return streamed;
}

/** Streams until the run ends, and resumes after the last event if the connection breaks. */
async function followRun(runId: string, update: Update, signal: AbortSignal): Promise<void> {
  for (let after = ""; !signal.aborted; await new Promise((resolve) => setTimeout(resolve, liveRefreshMs))) {
    try {
      for await (const { frame } of client.join(
        { runId, after, follow: true, ...streamOptions },
        { signal, timeoutMs: 0 },
      )) {
        if (frame.case === "end") {
          const result = frame.value;
          return update(({ values }) => ({
            values: fromValue(result.output, result.outputJson) ?? values,
            draft: "",
            result,
          }));
        }
        if (frame.case !== "event") continue;
        after = frame.value.id || after;
        update((current) => applyEvent(current, frame.value));
      }
    } catch (error) {
      if (!signal.aborted) update((current) => ({ ...current, error }));
      if (!isDisconnected(error)) return;
    }
  }
}

function applyEvent({ values, draft }: StreamedRun, event: JoinedEvent): StreamedRun {
  const data = fromValue(event.data, event.dataJson);
  if (event.kind === EventKind.VALUES) return { values: data, draft: "" };
  if (event.kind === EventKind.RETRACT) return { values, draft: "" };
  const chunk = Array.isArray(data) ? data[0] : data;
  if (!isObject(chunk)) return { values, draft };
  if (chunk.type === "retract") return { values, draft: "" };
  return { values, draft: draft + (chunk.type === "text-delta" ? chunk.delta : toChatMessage(chunk, "").text) };
}
