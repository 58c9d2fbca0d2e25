/**
 * Stores the values of a subgraph's `DeltaChannel`s with its checkpoints, because the service has no reducers to rebuild them.
 * They go in extra channels without a version, which LangGraph ignores and the codec stores as deltas.
 */
import type { RunnableConfig } from "@langchain/core/runnables";
import type { BaseCheckpointSaver, CheckpointMetadata, DeltaChannelHistory } from "@langchain/langgraph-checkpoint";
import { AgentmaticError } from "../../../../src/errors.ts";
import { deltaValuePrefix } from "../../../../src/storage/checkpoint/langgraph/interpret-checkpoint.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { type CompiledLangGraph, deltaChannelNames, findSubgraph } from "../compiled-graph-helpers.ts";
import { readGraphState } from "../state/read-graph-state.ts";

export type PutArguments = Parameters<BaseCheckpointSaver["put"]>;

/** What a value is rebuilt from: the one stored with the parent checkpoint, or else only LangGraph's own last snapshot. */
type Seed = "stored-value" | "snapshot";

/** Whether this is a checkpoint of a subgraph that has a `DeltaChannel`. */
export function needsDeltaValues({ configurable }: RunnableConfig, metadata: CheckpointMetadata): boolean {
  if (!configurable?.checkpoint_ns) return false;
  return "counters_since_delta_snapshot" in metadata || "delta_writes_versioned" in metadata;
}

/** The parent checkpoint's writes must be stored already. */
export async function addDeltaValues(
  root: CompiledLangGraph,
  reader: BaseCheckpointSaver,
  put: PutArguments,
): Promise<PutArguments> {
  const [parentConfig, checkpoint, metadata, newVersions] = put;
  const { thread_id, checkpoint_ns, checkpoint_id } = parentConfig.configurable ?? {};
  const graph = await findSubgraph(root, checkpoint_ns);
  const names = graph ? deltaChannelNames(graph) : [];
  if (!graph || names.length === 0) return put;
  const configAt = (id: string) => ({ configurable: { thread_id, checkpoint_ns, checkpoint_id: id } });
  const tuple = { config: configAt(checkpoint.id), checkpoint, metadata };
  const rebuild = (from: Seed) => {
    const getDeltaChannelHistory: BaseCheckpointSaver["getDeltaChannelHistory"] = async ({ channels }) =>
      checkpoint_id ? await readHistoryThrough(reader, configAt(checkpoint_id), channels, from) : {};
    return readGraphState(graph, overrideMethods(reader, { getDeltaChannelHistory }), tuple).catch(ignoreReducerError);
  };
  const { values = {} } = (await rebuild("stored-value")) ?? (await rebuild("snapshot")) ?? {};
  const channelValues = { ...checkpoint.channel_values };
  const changed = { ...newVersions };
  for (const name of names.filter((each) => Object.hasOwn(values, each))) {
    channelValues[deltaValuePrefix + name] = values[name];
    changed[deltaValuePrefix + name] = checkpoint.id;
  }
  return [parentConfig, { ...checkpoint, channel_values: channelValues }, metadata, changed];
}

/** A reducer may reject what serialization has changed, such as a `Date`. The run itself has the live values, and must continue. */
function ignoreReducerError(thrown: unknown): undefined {
  if (AgentmaticError.is(thrown)) throw thrown;
}

/** Returns the history of a child of this checkpoint. Earlier ancestors are read only if it has no value of its own. */
async function readHistoryThrough(
  reader: BaseCheckpointSaver,
  config: RunnableConfig,
  channels: readonly string[],
  from: Seed,
): Promise<Record<string, DeltaChannelHistory>> {
  const parent = await reader.getTuple(config);
  if (!parent) return {};
  const values = parent.checkpoint.channel_values;
  const seedOf = (name: string) =>
    values[name] ?? (from === "stored-value" ? values[deltaValuePrefix + name] : undefined);
  const unseeded = channels.filter((name) => seedOf(name) === undefined);
  const earlier = await reader.getDeltaChannelHistory({ config, channels: unseeded });
  const histories = channels.map((name) => {
    const { seed = seedOf(name), writes = [] } = earlier[name] ?? {};
    const added = parent.pendingWrites?.filter(([, channel]) => channel === name) ?? [];
    return [name, { seed, writes: [...writes, ...added] }];
  });
  return Object.fromEntries(histories);
}
