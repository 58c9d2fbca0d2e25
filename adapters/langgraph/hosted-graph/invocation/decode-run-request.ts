/**
 * Decodes what a run asks of a hosted graph. The service sends plain input, as for any graph. `fromLangGraph` sends
 * values in LangGraph's serializer under the keys of release 0.1, so that workers of either release accept them.
 */
import type { RuntimeContext } from "../../../../src/engine/execution/graph-runtime-interface.ts";
import { parseResumeRequest, type ResumeValues } from "../../../../src/engine/interrupts/resume-values.ts";
import { invalid } from "../../../../src/errors.ts";
import { isObject } from "../../../../src/run/request/field-validators.ts";
import { langgraphFeed } from "../../../../src/run/store/langgraph-thread-ids.ts";
import type { CompiledLangGraph } from "../definition/compiled-graph-type.ts";
import type { Breakpoints } from "../interrupts/reapply-breakpoints.ts";
import { fromWire, toWire, type WireValue } from "../state/wire-values.ts";

type Fields = Readonly<Record<string, unknown>>;

/** LangGraph options of a run that is submitted to the service. Pass them as `settings.context.__langgraph__`. */
export interface LangGraphRunOptions {
  readonly configurable?: Fields;
  readonly metadata?: Fields;
  readonly tags?: readonly string[];
  readonly runName?: string;
  /**
   * Streams these LangGraph modes as `custom` events of the form `{ langgraph: [path, mode, data] }`. `events` stands for
   * `streamEvents` version 2, and `protocol` for version 3. Default: the event kinds of native graphs.
   */
  readonly streamModes?: readonly string[];
  /** The subgraph that a state update applies to. Default: the root graph. */
  readonly checkpointNs?: string;
}

export interface StreamSettings {
  /** Undefined for the event kinds of native graphs. */
  readonly modes?: readonly string[] | undefined;
  readonly subgraphs?: boolean | undefined;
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
  /** `metadata`, `tags`, `runName` and `outputKeys`. Release 0.1 never sends this, and later releases always do. */
  readonly options?: WireValue;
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
}

/** The parts of a caller's Command other than `resume`. */
export interface LangGraphCommandFields {
  readonly update?: WireValue;
  readonly goto?: readonly (string | { readonly node: string; readonly args: WireValue })[];
}

export type InvocationInput =
  | { readonly kind: "input"; readonly input: WireValue }
  | ({ readonly kind: "command" } & LangGraphCommandFields)
  /** `turns` holds the `update` and `goto` that accompanied each resume value. */
  | { readonly kind: "resume"; readonly turns?: readonly LangGraphCommandFields[] }
  /** Runs no node, and only reports the pending interrupts. */
  | { readonly kind: "look" }
  /** Continues from the current checkpoint. */
  | { readonly kind: "go" };

export interface HostedRequest {
  readonly input: InvocationInput;
  readonly answers: ResumeValues;
}

const inputKinds: readonly unknown[] = ["input", "command", "resume", "look", "go"] satisfies InvocationInput["kind"][];
/** Callers must not redirect the graph to another thread or replace LangGraph's internals. */
const reservedKey = /^(__pregel_|(thread_id|thread_ts|checkpoint_id|checkpoint_ns)$)/;

export async function readHostedSettings(run: RuntimeContext): Promise<HostedSettings> {
  const { runId, threadId, settings } = run.scope;
  const client = hasPlainOptions(run) ? undefined : settings.context?.langgraph;
  const read =
    isObject(client) && Array.isArray(client.modes) ? await readClientSettings(client) : readPlainSettings(run);
  const configurable = {
    run_id: runId,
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

/** A server that sets `LangGraphRunOptions` forwards its users' context and values, which must not override them. */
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
  return { config, stream: client, client };
}

function readPlainSettings({ scope: { settings }, claim }: RuntimeContext): HostedSettings {
  const { __langgraph__: options = {}, ...context } = settings.context ?? {};
  if (!isObject(options)) throw invalid("context.__langgraph__", "must be an object");
  const { configurable, metadata, tags, runName, streamModes, checkpointNs } = options as LangGraphRunOptions;
  if (streamModes !== undefined && !Array.isArray(streamModes)) throw invalid("streamModes", "must be a list");
  const breakpoints = (names: readonly string[] | undefined) => (names?.includes("*") ? "*" : names);
  const config = {
    configurable: configurable ?? context,
    context: Object.keys(context).length > 0 ? context : undefined,
    recursionLimit: claim.record.spec.maxSteps || undefined,
    interruptBefore: breakpoints(settings.interruptBefore),
    interruptAfter: breakpoints(settings.interruptAfter),
    metadata,
    tags,
    runName,
  } as const;
  return { config, stream: { modes: streamModes, subgraphs: settings.subgraphs }, checkpointNs };
}

/** Decodes the input of a run that is not a state update. */
export async function readHostedRequest(
  run: RuntimeContext,
  graph: CompiledLangGraph,
  { client }: HostedSettings,
): Promise<HostedRequest> {
  // The graph may have a channel of the same name, which plain input then refers to.
  const unwrap = (value: unknown) => (client || !(langgraphFeed in graph.channels) ? readFeed(value) : undefined);
  const given = run.input();
  if (run.claim.record.spec.kind === "input") {
    return { input: unwrap(given) ?? { kind: "input", input: await toWire(given) }, answers: { kind: "none" } };
  }
  const { answers, update, goto } = parseResumeRequest(given);
  const feed = unwrap(update);
  if (feed) return { input: feed, answers };
  const fields = await encodeCommandFields(update, goto);
  if (answers.kind !== "none") return { input: { kind: "resume", turns: [fields] }, answers };
  return { input: fields.update || fields.goto ? { kind: "command", ...fields } : { kind: "go" }, answers };
}

function readFeed(value: unknown): InvocationInput | undefined {
  const feed = isObject(value) ? value[langgraphFeed] : undefined;
  return isObject(feed) && inputKinds.includes(feed.kind) ? (feed as InvocationInput) : undefined;
}

/** @throws `InvalidArgument` if a target is neither a node name nor a `Send`. */
export async function encodeCommandFields(update: unknown, goto: unknown): Promise<LangGraphCommandFields> {
  const targets = [goto ?? []].flat().map(async (target: unknown) => {
    if (typeof target === "string") return target;
    if (isObject(target) && typeof target.node === "string")
      return { node: target.node, args: await toWire(target.args) };
    throw invalid("input.goto", "must contain only node names or Send objects");
  });
  return {
    ...(targets.length > 0 ? { goto: await Promise.all(targets) } : {}),
    ...(update === undefined || update === null ? {} : { update: await toWire(update) }),
  };
}
