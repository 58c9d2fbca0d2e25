/** Turns a run's settings into the config and stream modes with which the worker invokes LangGraph. */
import type { RuntimeContext } from "../../../../src/engine/scope/runtime-context.ts";
import { invalid } from "../../../../src/errors.ts";
import { isObject } from "../../../../src/run/request/field-validators.ts";
import type { RunSettings } from "../../../../src/run/request/run-settings.ts";
import { fromWire, type WireValue } from "../values/wire-values.ts";
import { latestRequestId } from "./latest-request-id.ts";

type Fields = Readonly<Record<string, unknown>>;

/** LangGraph options of a run that is submitted to the service. Pass them as `settings.context.__langgraph__`. */
export interface LangGraphRunOptions {
  /** The graph's `config.configurable`. */
  readonly configurable?: Fields;
  /** The graph's `config.metadata`. */
  readonly metadata?: Fields;
  /** The graph's `config.tags`. */
  readonly tags?: readonly string[];
  /** The run's name in LangChain's callbacks. */
  readonly runName?: string;
  /**
   * Streams these LangGraph modes as `custom` events of the form `{ langgraph: [path, mode, data] }`. `events` stands for
   * `streamEvents` version 2, and `protocol` for version 3. Default: the event kinds of native graphs.
   */
  readonly streamModes?: readonly string[];
  /** @internal For the LangGraph API: the mode `protocol` packs its text, and omits the state that commits stream too. */
  readonly compactProtocol?: boolean;
  /** @internal For the LangGraph API: a state update's `configurable` holds only the assistant's defaults and the user. */
  readonly hasDefaultConfig?: boolean;
  /** The subgraph that a state update applies to. Default: the root graph. */
  readonly checkpointNs?: string;
}

export interface StreamSettings {
  /** Undefined for the event kinds of native graphs. */
  readonly modes?: readonly string[] | undefined;
  readonly subgraphs?: boolean | undefined;
  readonly compactProtocol?: boolean | undefined;
  /** Set by a caller that understands chunks of the mode `retract`. */
  readonly retracts?: true;
  /** Set by `LangGraphGraph.streamEvents`. Without `includesMode`, the graph's own chunks are not paired with their mode. */
  readonly events?: { readonly version: "v1" | "v2" | "v3"; readonly includesMode: boolean };
}

/** What `fromLangGraph` sends as `context.langgraph`. */
export interface ClientSettings extends StreamSettings {
  readonly recursionLimit?: number | undefined;
  readonly interruptBefore?: Breakpoints | undefined;
  readonly interruptAfter?: Breakpoints | undefined;
  readonly context?: WireValue;
  readonly configurable?: WireValue;
  /** `metadata`, `tags`, `runName` and `outputKeys`. Absent in runs that release 0.1 stored. */
  readonly options?: WireValue;
  /** Set if the run inherited these settings, and its own caller expects the event kinds of native graphs. */
  readonly hasNativeEvents?: boolean;
  /** Identifies the options that stayed in the calling process. */
  readonly localId?: string;
}

export interface InvocationConfig extends Fields {
  readonly configurable: Fields;
  readonly interruptAfter?: Breakpoints | undefined;
}

export interface HostedSettings {
  /** The options to pass to LangGraph. */
  readonly config: InvocationConfig;
  readonly stream: StreamSettings;
  /** The settings that `fromLangGraph` sent. Undefined if the run was started another way. */
  readonly client?: ClientSettings;
  readonly checkpointNs?: string | undefined;
  readonly hasDefaultConfig?: boolean | undefined;
}

/** Callers must not redirect the graph to another thread or replace LangGraph's internals. */
const reservedKey = /^(__pregel_|(thread_id|thread_ts|checkpoint_id|checkpoint_ns)$)/;

export async function decodeRunSettings(run: RuntimeContext): Promise<HostedSettings> {
  const { threadId, settings } = run.scope;
  if (settings.chainLimits?.maxSteps !== undefined || settings.chainLimits?.budget)
    throw invalid("chainLimits", "supports only timeoutMs for a LangGraph.js graph; remove maxSteps and budget");
  if (settings.start)
    throw invalid("startAt", "a LangGraph.js graph cannot be delayed; use a schedule with atMs instead");
  const read = await readHostedSettings(settings, run.claim.record.spec.maxSteps);
  const configurable = {
    run_id: latestRequestId(run),
    graph_id: run.plan.name,
    ...omitReservedKeys(read.config.configurable),
    thread_id: threadId,
  };
  const options = Object.entries({ ...read.config, maxConcurrency: settings.maxConcurrency });
  // An explicit undefined would override the graph's own defaults.
  return {
    ...read,
    config: { ...Object.fromEntries(options.filter(([, value]) => value !== undefined)), configurable },
  };
}

/** Returns what the caller sent, in either form. */
export async function readHostedSettings(settings: RunSettings, maxSteps = 0): Promise<HostedSettings> {
  const { __langgraph__: plain, langgraph: client } = settings.context ?? {};
  const isClient = plain === undefined && isObject(client) && Array.isArray(client.modes);
  return isClient ? await readClientSettings(client) : readPlainSettings(settings, maxSteps);
}

/** Whether the run has `LangGraphRunOptions`. If so, its other context comes from end users and must not be read as options. */
export function hasPlainOptions({ scope }: RuntimeContext): boolean {
  return scope.settings.context?.__langgraph__ !== undefined;
}

export function omitReservedKeys(configurable: Fields = {}): Fields {
  return Object.fromEntries(Object.entries(configurable).filter(([key]) => !reservedKey.test(key)));
}

async function readClientSettings(client: ClientSettings): Promise<HostedSettings> {
  const decode = async (wire: WireValue | undefined) => (wire && (await fromWire(wire))) as Fields | undefined;
  const { recursionLimit, interruptBefore, interruptAfter } = client;
  const { metadata, tags, runName, outputKeys } = (await decode(client.options)) ?? {};
  const values = { context: await decode(client.context), configurable: (await decode(client.configurable)) ?? {} };
  const config = { ...values, recursionLimit, interruptBefore, interruptAfter, metadata, tags, runName, outputKeys };
  return client.hasNativeEvents ? { config, stream: {} } : { config, stream: client, client };
}

function readPlainSettings(settings: RunSettings, maxSteps: number): HostedSettings {
  const { __langgraph__: options = {}, ...context } = settings.context ?? {};
  if (!isObject(options)) throw invalid("context.__langgraph__", "must be an object");
  const { configurable, metadata, tags, runName, streamModes, compactProtocol, checkpointNs, hasDefaultConfig } =
    options as LangGraphRunOptions;
  if (streamModes !== undefined && !Array.isArray(streamModes)) throw invalid("streamModes", "must be a list");
  const breakpoints = (names: readonly string[] | undefined) => (names?.includes("*") ? "*" : names);
  const config = {
    configurable: configurable ?? context,
    context: Object.keys(context).length > 0 ? context : undefined,
    recursionLimit: maxSteps || undefined,
    interruptBefore: breakpoints(settings.interruptBefore),
    interruptAfter: breakpoints(settings.interruptAfter),
    metadata,
    tags,
    runName,
  } as const;
  return {
    config,
    stream: { modes: streamModes, subgraphs: settings.subgraphs, compactProtocol },
    checkpointNs,
    hasDefaultConfig,
  };
}

export type Breakpoints = readonly string[] | "*";
