/** Runs a graph through whichever of LangGraph's streaming methods yields the requested modes. */
import { invalid } from "../../../../src/errors.ts";
import { hiddenTag } from "../../../../src/run/events/run-event.ts";
import type { CompiledLangGraph } from "../compiled-graph-helpers.ts";
import { importProtocolStreaming } from "../lazy-import-langgraph.ts";
import type { StreamSettings } from "../request/decode-run-settings.ts";

export type LangGraphChunk = readonly [path: readonly string[], mode: string, data: unknown];

export interface StreamCall {
  readonly graph: CompiledLangGraph;
  readonly input: unknown;
  readonly config: object;
  readonly settings: StreamSettings;
  /** Receives the requested modes, and always `values`, which is how LangGraph reports that it has stopped. */
  readonly onChunk: (chunk: LangGraphChunk) => Promise<void>;
}

/** The LangGraph modes behind the provisional event kinds of native graphs. */
const nativeModes: readonly string[] = ["messages", "custom", "tasks", "updates"];

export async function streamGraph(call: StreamCall): Promise<void> {
  const { graph, input, config, settings, onChunk } = call;
  const { modes = nativeModes, subgraphs = false, events } = settings;
  const streamMode = [...new Set(["values", ...modes])].filter((mode) => mode !== "events" && mode !== "protocol");
  if (modes.includes("protocol")) return await streamProtocol(call, streamMode);
  const options = { ...config, streamMode, subgraphs, ...(events ? { version: events.version } : {}) };
  if (modes.includes("events")) return await streamCallbackEvents(call, options);
  for await (const part of await graph.stream(input, options as never)) await onChunk(toChunk(part));
}

function toChunk(part: unknown): LangGraphChunk {
  return ((part as unknown[]).length === 3 ? part : [[], ...(part as unknown[])]) as LangGraphChunk;
}

/** `streamEvents` delivers the graph's ordinary chunks as the `on_chain_stream` events of its root run. */
async function streamCallbackEvents({ graph, input, settings, onChunk }: StreamCall, options: object): Promise<void> {
  let rootRunId: string | undefined;
  for await (const event of graph.streamEvents(input, { version: "v2", ...options })) {
    rootRunId ??= event.run_id;
    if (event.event === "on_chain_stream" && event.run_id === rootRunId) {
      const chunk = toChunk(event.data.chunk);
      await onChunk(chunk);
      if (!settings.modes?.includes(chunk[1])) continue;
      if (settings.events) event.data = { chunk: formatChunk(chunk, settings.subgraphs, settings.events.includesMode) };
    }
    // LangGraph's `streamEvents` reports hidden events to the application, but its server keeps them from clients.
    if (settings.events || !event.tags?.includes(hiddenTag)) await onChunk([[], "events", event]);
  }
}

/** Does what `streamEvents` version 3 does, and also reports the chunks from which it derives its events. */
async function streamProtocol(
  { graph, input, config, settings, onChunk }: StreamCall,
  modes: readonly string[],
): Promise<void> {
  if (settings.modes?.some((mode) => mode === "events" || mode === "messages")) {
    throw invalid("streamModes", 'cannot combine "protocol" with "events" or "messages"');
  }
  const { createGraphRunStream, STREAM_EVENTS_V3_MODES } = await importProtocolStreaming();
  const options = {
    ...config,
    version: "v3",
    subgraphs: true,
    streamMode: [...new Set([...STREAM_EVENTS_V3_MODES, ...modes])],
  };
  let failure: { readonly thrown: unknown } | undefined;
  async function* chunks(): AsyncGenerator<LangGraphChunk> {
    try {
      for await (const part of await graph.stream(input, options as never)) {
        await onChunk(toChunk(part));
        yield toChunk(part);
      }
    } catch (thrown) {
      failure = { thrown };
    }
  }
  for await (const event of createGraphRunStream(chunks() as never, graph.streamTransformers)) {
    // The error may be a drain, after which the run continues. Only the run's status shows how it ended.
    if (!failure || event.method !== "lifecycle") await onChunk([[], "protocol", event]);
  }
  if (failure) throw failure.thrown;
}

/** Gives a chunk the shape that LangGraph's `stream` yields. */
export function formatChunk(
  [path, mode, data]: LangGraphChunk,
  subgraphs: boolean | undefined,
  includesMode: boolean,
): unknown {
  if (subgraphs) return includesMode ? [path, mode, data] : [path, data];
  return includesMode ? [mode, data] : data;
}
