/** Encodes a LangGraph call as the input and options of a run. The worker decodes them again. */
import type { RunnableConfig } from "@langchain/core/runnables";
import type { BaseCache, BaseStore } from "@langchain/langgraph-checkpoint";
import { Command } from "../../../../src/engine/graph/command.ts";
import { AgentmaticError, invalid } from "../../../../src/errors.ts";
import { isObject } from "../../../../src/run/request/field-validators.ts";
import { type InvokeConfig, parseCheckpointRef } from "../../../../src/sdk/state-graph/config/invoke-config.ts";
import { packResumeValue, toWire } from "../values/wire-values.ts";
import { encodeCommandFields, type InvocationInput } from "./decode-run-request.ts";
import { type ClientSettings, omitReservedKeys, type StreamSettings } from "./decode-run-settings.ts";

export interface LangGraphConfig extends InvokeConfig, Pick<RunnableConfig, "metadata" | "tags" | "runName"> {
  /** The LangGraph stream modes. Default: `values` for `invoke`, and the graph's `streamMode` for `stream`. */
  streamMode?: string | readonly string[];
  /** Whether a stream includes the events of subgraphs. */
  subgraphs?: boolean;
  /** Restricts the result and the streamed state to these channels. */
  outputKeys?: string | readonly string[];
  /** Applies only in this process. With `cluster`, it is ignored with a warning. */
  callbacks?: RunnableConfig["callbacks"];
  /** Replaces the graph's store in this process. With `cluster`, the call throws `Unsupported`. */
  store?: BaseStore;
  /** Replaces the graph's cache in this process. With `cluster`, the call throws `Unsupported`. */
  cache?: BaseCache;
}

export interface EncodedConfig {
  readonly run: InvokeConfig;
  readonly settings: ClientSettings;
  /** The options that cannot be serialized, for a run in this process. */
  readonly local: object;
  /** The names of the options that will have no effect. */
  readonly ignored: readonly string[];
}

type UntypedOptions = Partial<Record<"debug" | "encoding" | "inputKeys" | "version", unknown>>;

/** @throws `Unsupported` if the graph would use other data on a worker than the caller asked for. */
export async function encodeCallConfig(
  config: LangGraphConfig & UntypedOptions,
  stream: StreamSettings,
  isLocal: boolean,
): Promise<EncodedConfig> {
  const { callbacks, store, cache, debug, encoding, inputKeys, ...serializable } = config;
  const { metadata, tags, runName, outputKeys, context, configurable, ...limits } = serializable;
  const { maxSteps, recursionLimit = maxSteps, interruptBefore, interruptAfter, ...others } = limits;
  const { streamMode: _mode, subgraphs: _subgraphs, version: _version, ...run } = others;
  const [field] = isLocal ? [] : Object.keys(omitUnset({ store, cache }));
  if (field) {
    const text = `${field}: cannot be sent to a worker. Pass it to compile() in the worker's graph module instead.`;
    throw new AgentmaticError("Unsupported", text, { details: { field } });
  }
  const sent = omitReservedKeys(configurable);
  const settings: ClientSettings = {
    ...stream,
    recursionLimit,
    interruptBefore,
    interruptAfter,
    options: await toWire({ metadata, tags, runName, outputKeys }),
    ...(context === undefined ? {} : { context: await toWire(context) }),
    ...(Object.keys(sent).length === 0 ? {} : { configurable: await toWire(sent) }),
  };
  const ignored = [
    ...Object.keys(omitUnset({ encoding, inputKeys, ...(isLocal ? {} : { callbacks, debug }) })),
    ...functionFields("context", context),
    ...functionFields("configurable", sent),
  ];
  return {
    run: { ...run, ...rootLocation(config) },
    settings,
    local: omitUnset({ callbacks, store, cache, debug }),
    ignored,
  };
}

/** A run always starts in the root graph. LangGraph finds a subgraph's checkpoint through `checkpoint_map`. */
function rootLocation(config: LangGraphConfig): InvokeConfig {
  const { threadId, checkpointId, ns } = parseCheckpointRef(config);
  const map = config.configurable?.checkpoint_map;
  if (ns === "") return omitUnset({ threadId, checkpointId });
  if (isObject(map)) return omitUnset({ threadId, checkpointId: map[""] });
  throw invalid(
    "configurable.checkpoint_map",
    "is required with checkpoint_ns; pass the config of the subgraph's state",
  );
}

function omitUnset(options: object): object {
  const isSet = (value: unknown) => (Array.isArray(value) ? value.length > 0 : value !== undefined && value !== false);
  return Object.fromEntries(Object.entries(options).filter(([, value]) => isSet(value)));
}

function functionFields(option: string, fields: object | undefined): string[] {
  return Object.entries(fields ?? {}).flatMap(([key, value]) =>
    typeof value === "function" ? [`${option}.${key}`] : [],
  );
}

/** Encodes `null`, a LangGraph `Command` or a plain input. */
export async function encodeCallInput(input: unknown): Promise<Command | { readonly feed: InvocationInput }> {
  if (input === null) return { feed: { kind: "go" } };
  if (!isObject(input) || input.lg_name !== "Command") return { feed: { kind: "input", input: await toWire(input) } };
  const resume = await packResumeValue(input.resume);
  const fields = await encodeCommandFields(input.update, input.goto);
  if (resume === undefined) return { feed: { kind: "command", ...fields } };
  if (Object.keys(fields).length === 0) return new Command({ resume });
  return new Command({ resume, update: { feed: { kind: "resume", turns: [fields] } satisfies InvocationInput } });
}
