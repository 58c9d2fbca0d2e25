/**
 * Re-applies static breakpoints when a retry resumes from a checkpoint that the caller has not seen. LangGraph does not
 * store breakpoints, and skips them when it loads a checkpoint.
 */
import type { BaseCheckpointSaver, Checkpoint, CheckpointTuple } from "@langchain/langgraph-checkpoint";
import { type CompiledLangGraph, findSubgraph } from "../compiled-graph-helpers.ts";
import type { Breakpoints } from "../request/decode-run-settings.ts";

/** A channel name that no real graph uses. */
const sentinelChannel = "__agentmatic_unseen__";

/**
 * Keeps `interruptBefore` in force after a checkpoint is loaded. LangGraph stops before a node only if a channel
 * changed since the last resume, and loading marks all of the graph's channels as seen. The sentinel is not one of
 * them, so it stays unseen.
 */
export function addBreakpointSentinel(checkpoint: Checkpoint): Checkpoint {
  const version = unseenVersion(checkpoint);
  if (version === undefined) return checkpoint;
  return { ...checkpoint, channel_versions: { ...checkpoint.channel_versions, [sentinelChannel]: version } };
}

export function removeBreakpointSentinel(checkpoint: Checkpoint): Checkpoint {
  if (!Object.hasOwn(checkpoint.channel_versions, sentinelChannel)) return checkpoint;
  const { [sentinelChannel]: _, ...versions } = checkpoint.channel_versions;
  return { ...checkpoint, channel_versions: versions };
}

/**
 * Returns true if an `interruptAfter` node produced the checkpoint. The call's `overrides` apply only to the root
 * graph.
 */
export async function hitsInterruptAfter(
  compiled: CompiledLangGraph,
  overrides: Breakpoints | undefined,
  { config, metadata, parentConfig }: CheckpointTuple,
  reader: BaseCheckpointSaver,
): Promise<boolean> {
  if (metadata?.source !== "loop" || !parentConfig) return false;
  const ns: string = config.configurable?.checkpoint_ns ?? "";
  const graph = ns === "" ? compiled : await findSubgraph(compiled, ns);
  const names = (ns === "" ? overrides : undefined) ?? graph?.interruptAfter;
  if (!graph || !names?.length) return false;
  const { tasks } = await graph.getState({
    configurable: { ...parentConfig.configurable, __pregel_checkpointer: reader },
  });
  return tasks.some(({ name }) => (names === "*" ? name !== "__start__" : names.includes(name)));
}

function unseenVersion({ channel_versions: versions, versions_seen: seen }: Checkpoint): number | string | undefined {
  return Object.entries(versions).find(([name, version]) => version !== seen.__interrupt__?.[name])?.[1];
}
