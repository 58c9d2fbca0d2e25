/** Converts run events to the LangGraph.js-compatible chunks that `stream` yields. */

import { END, INTERRUPT, type Plan } from "../../../engine/graph/execution-plan.ts";
import { findPlanByNamespace } from "../../../engine/state/namespaces.ts";
import { visibleOutput } from "../../../engine/state/select-graph-output.ts";
import { invalid } from "../../../errors.ts";
import type { Clock } from "../../../ports.ts";
import { UpdateDeduplicator } from "../../../run/events/early-task-updates.ts";
import { type EventKind, eventKinds, isNotice, type NoticeKind, type RunEvent } from "../../../run/events/run-event.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import type { CheckpointEventData } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import type { OpenInterrupt } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { InvokeConfig } from "../config/invoke-config.ts";
import { checkpointConfig, scheduledTaskSnapshots } from "./state-snapshot.ts";

/** Selects the events that `stream` yields. `debug` combines `tasks` and `checkpoints`. */
export type StreamMode = Exclude<EventKind, NoticeKind> | "debug";

/** Options for `stream`. */
export interface StreamConfig extends InvokeConfig {
  /** A single mode yields its data, and a list yields `[mode, data]`. Defaults to `updates`, as in LangGraph.js. */
  streamMode?: StreamMode | readonly StreamMode[];
  /**
   * Includes subgraph events. Each item then starts with its graph's path, which is `[]` for the root. Defaults to
   * false.
   */
  subgraphs?: boolean;
}

export interface StreamFormat {
  readonly modes: ReadonlySet<StreamMode>;
  readonly isMultiMode: boolean;
  readonly subgraphs: boolean;
  readonly threadId: string;
  /** Returns the final `updates` and `values` chunks of an interrupted run. */
  interrupted(interrupts: readonly OpenInterrupt[]): Iterable<unknown>;
  /** Returns the only `updates` and `values` chunks of a call whose message another run has taken: that run's whole result. */
  steered(result: object): Iterable<unknown>;
}

const streamModes: readonly string[] = [...eventKinds.filter((kind) => !isNotice(kind)), "debug"];
/** Parses the stream options. Throws `InvalidArgument` for an empty or unknown `streamMode`. */
export function parseStreamFormat({
  streamMode = "updates",
  subgraphs = false,
  threadId,
  configurable,
}: StreamConfig): StreamFormat {
  const isMultiMode = Array.isArray(streamMode);
  const modes = (isMultiMode ? streamMode : [streamMode]) as readonly StreamMode[];
  if (modes.length === 0) throw invalid("streamMode", "must contain at least one mode");
  for (const mode of modes) {
    if (!streamModes.includes(mode)) throw invalid("streamMode", `must be one of ${streamModes.join(", ")}`);
  }
  const set = new Set(modes);
  return {
    modes: set,
    isMultiMode,
    subgraphs,
    threadId: threadId ?? configurable?.thread_id ?? "",
    *interrupted(interrupts) {
      for (const mode of ["updates", "values"] as const) {
        if (set.has(mode)) yield formatChunk(this, "", mode, { [INTERRUPT]: interrupts });
      }
    },
    *steered({ [INTERRUPT]: _interrupts, ...values }: { [INTERRUPT]?: unknown }) {
      if (set.has("updates")) yield formatChunk(this, "", "updates", { agent: values });
      if (set.has("values")) yield formatChunk(this, "", "values", values);
    },
  };
}

export function requiredEventKinds({ modes }: StreamFormat): readonly EventKind[] {
  const kinds = new Set<EventKind>();
  for (const mode of modes) {
    if (mode !== "debug") kinds.add(mode);
    else for (const kind of ["tasks", "checkpoints"] as const) kinds.add(kind);
  }
  return [...kinds];
}

/**
 * Yields the stream's chunks. `retract` and `gap` notices need a list of modes, because single-mode chunks have no
 * label. Returns a gap that could not be yielded for that reason.
 */
export async function* toStreamChunks(
  format: StreamFormat,
  plan: Plan,
  { events }: { readonly events: AsyncIterable<RunEvent> },
  clock: Clock,
): AsyncGenerator<unknown, RunEvent | undefined> {
  let unreportedGap: RunEvent | undefined;
  const updates = new UpdateDeduplicator();
  const messageAttempts = new Map<unknown, number>();
  for await (const received of events) {
    const event = updates.filter(received);
    if (!event) continue;
    const { kind, ns } = event;
    if (isNotice(kind)) {
      if (format.isMultiMode) yield formatChunk(format, ns, kind, decodeValue(event.data));
      else if (kind === "gap") unreportedGap = event;
      continue;
    }
    const data = decodeEventData(format, plan, event);
    const retraction = kind === "messages" && !format.isMultiMode && retractRestarted(data, event, messageAttempts);
    if (retraction) yield formatChunk(format, ns, kind, retraction);
    if (format.modes.has(kind)) yield formatChunk(format, ns, kind, data);
    if (format.modes.has("debug") && (kind === "tasks" || kind === "checkpoints")) {
      yield formatChunk(format, ns, "debug", formatDebugEvent(kind, data, new Date(clock.wallMs()).toISOString()));
    }
  }
  return unreportedGap;
}

/** Returns a `retract` chunk if a hand-off has started the token's message again, just as a retried model call sends. */
function retractRestarted(token: unknown, { attempt }: RunEvent, attempts: Map<unknown, number>): unknown {
  const [chunk, metadata] = [token].flat();
  if (!isObject(chunk) || !/-(delta|start)$/.test(String(chunk.type))) return undefined;
  const previous = attempts.get(chunk.id) ?? attempt;
  attempts.set(chunk.id, attempt);
  return previous < attempt && [{ type: "retract", id: chunk.id, delta: "" }, metadata];
}

function formatChunk({ isMultiMode, subgraphs }: StreamFormat, ns: string, mode: string, data: unknown): unknown {
  const path = ns === "" ? [] : ns.split("|");
  if (!subgraphs) return isMultiMode ? [mode, data] : data;
  return isMultiMode ? [path, mode, data] : [path, data];
}

function decodeEventData(
  { threadId }: StreamFormat,
  root: Plan,
  { kind, node, taskId, ns, runId, data, cached }: RunEvent,
): unknown {
  const value = decodeValue(data);
  if (kind === "updates")
    return taskId === "" ? formatUpdate(node, formatNodeUpdate(value), cached) : formatCallUpdate(node, value);
  const plan = findPlanByNamespace(root, ns);
  // An event rebuilt from the store has every channel, so it must be narrowed to the output channels.
  if (kind === "values") return plan ? visibleOutput(plan, value as CheckpointEventData["values"]) : value;
  if (kind !== "checkpoints") return value;
  const { checkpointId, parentId, step, source, next, sends, values } = value as CheckpointEventData;
  return {
    config: checkpointConfig(threadId, ns, checkpointId),
    ...(parentId === null ? {} : { parentConfig: checkpointConfig(threadId, ns, parentId) }),
    values: plan?.functional ? visibleOutput(plan, values) : values,
    metadata: { source, step, run_id: runId },
    next: [...next, ...sends],
    tasks: plan ? scheduledTaskSnapshots(plan, { threadId, ns, checkpointId, step, next, sends }) : [],
  };
}

/** Unwraps an entrypoint's return value. Only entrypoints have a channel named END. */
function formatNodeUpdate(update: unknown): unknown {
  return isObject(update) && Object.hasOwn(update, END) ? update[END] : update;
}

/** Formats a durable call's result. */
function formatCallUpdate(name: string, value: unknown): unknown {
  const { result, cached } = value as { readonly result: unknown; readonly cached?: boolean };
  return formatUpdate(name, result, cached);
}

/** As in LangGraph.js, a replayed result is marked as cached. */
function formatUpdate(name: string, result: unknown, cached: boolean | undefined): unknown {
  return cached ? { [name]: result, __metadata__: { cached } } : { [name]: result };
}

function formatDebugEvent(kind: "tasks" | "checkpoints", payload: unknown, timestamp: string): unknown {
  if (kind === "checkpoints") {
    const { step } = (payload as { metadata: { step: number } }).metadata;
    return { step, type: "checkpoint", timestamp, payload };
  }
  const { step } = payload as { step: number };
  const ended = "result" in (payload as object);
  return { step, type: ended ? "task_result" : "task", timestamp, payload };
}
