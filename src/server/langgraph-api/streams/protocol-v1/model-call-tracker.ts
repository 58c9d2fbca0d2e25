import type { ServerSentEvent } from "../event-stream-response.ts";

/** The fields of LangChain's `StreamEvent` that identify a model call and its task. */
export interface CallbackEvent {
  readonly event: string;
  readonly run_id: string;
  readonly tags?: readonly string[];
  readonly metadata?: { readonly langgraph_checkpoint_ns?: string };
}

interface ModelCall {
  readonly id: string;
  readonly task: string | undefined;
  readonly attempt: number;
  isFinished?: true;
}

/**
 * Decides which model calls of the current superstep a client of the mode `events` must drop. LangChain has no event for
 * that, so each gets a custom event named `retract` with its `run_id`. Calls whose IDs only the client still knows are
 * selected by the event's `data.calls`.
 */
export class ModelCallTracker {
  readonly #calls: Map<string, ModelCall> = new Map();
  #hasUnknownCalls = false;

  /** Records that the client may have tokens from an earlier connection that can no longer be replayed. */
  expectUnknownCalls(): void {
    this.#hasUnknownCalls = true;
  }

  /** Returns the retractions that must precede the event: those of a task that starts again after a hand-off. */
  observe({ event, run_id: id, tags, metadata }: CallbackEvent, attempt: number): ServerSentEvent[] {
    const task = metadata?.langgraph_checkpoint_ns;
    const known = this.#calls.get(id);
    if (event === "on_chat_model_stream" && !known) this.#calls.set(id, { id, task, attempt });
    if (event === "on_chat_model_end" && known) known.isFinished = true;
    if (attempt === 1 || !event.endsWith("_start")) return [];
    const named = this.#retractWhere((call) => call.task === task && call.attempt < attempt);
    // LangGraph gives this tag to a task, but not to what the task calls.
    const selectsTask = this.#hasUnknownCalls && task && tags?.some((tag) => tag.startsWith("graph:step:"));
    return selectsTask ? [...named, retractionEvent(task, "", { calls: "task" })] : named;
  }

  /** Without a `callId`, the attempt was lost. A finished call stays for now, because its task's result may be stored. */
  retract(callId: string | undefined): ServerSentEvent[] {
    const named = this.#retractWhere(({ id, isFinished }) => (callId === undefined ? !isFinished : id === callId));
    if (!this.#hasUnknownCalls) return named;
    if (callId === undefined) return [...named, retractionEvent("", "", { calls: "unfinished" })];
    return named.length > 0 ? named : [retractionEvent("", callId)];
  }

  endStep(): void {
    this.#calls.clear();
    this.#hasUnknownCalls = false;
  }

  #retractWhere(isAbandoned: (call: ModelCall) => boolean): ServerSentEvent[] {
    const abandoned = [...this.#calls.values()].filter(isAbandoned);
    for (const { id } of abandoned) this.#calls.delete(id);
    return abandoned.map(({ id, task = "" }) => retractionEvent(task, id));
  }
}

export function retractionEvent(
  langgraph_checkpoint_ns: string,
  run_id = "",
  data: { readonly calls?: "unfinished" | "task" } = {},
): ServerSentEvent {
  const fields = { name: "retract", run_id, tags: [], metadata: { langgraph_checkpoint_ns }, data };
  return { event: "events", data: { event: "on_custom_event", ...fields } };
}
