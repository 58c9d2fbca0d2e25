/** Asks a graph what a checkpoint means: its values, and the tasks that come next. */
import type { StateSnapshot } from "@langchain/langgraph";
import { type BaseCheckpointSaver, type CheckpointTuple, copyCheckpoint } from "@langchain/langgraph-checkpoint";
import { END } from "../../../../src/engine/graph/execution-plan.ts";
import type { OpenInterrupt } from "../../../../src/storage/checkpoint/format/decode-stored-interrupts.ts";
import type { HostedTask } from "../../../../src/storage/checkpoint/format/hosted-graph-checkpoint-copy.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { type CompiledLangGraph, copyGraph, deltaChannelNames } from "../compiled-graph-helpers.ts";
import { toPlainData } from "../values/wire-values.ts";

export interface GraphState {
  /** LangGraph's own objects, keyed as in `stateChannels`. */
  readonly values: Readonly<Record<string, unknown>>;
  readonly next: readonly string[];
  readonly tasks: readonly HostedTask[];
}

/** Applies the tuple's pending writes. `reader` is used only for the history of `DeltaChannel`s. */
export async function readGraphState(
  graph: CompiledLangGraph,
  reader: BaseCheckpointSaver,
  tuple: CheckpointTuple,
): Promise<GraphState> {
  const getTuple: BaseCheckpointSaver["getTuple"] = async () => ({
    ...tuple,
    checkpoint: copyCheckpoint(tuple.checkpoint),
  });
  const checkpointer = overrideMethods(reader, { getTuple });
  // LangGraph.js 1.4 rebuilds these channels from the graph's own checkpointer, whatever the config says.
  const hasDeltas = deltaChannelNames(graph).length > 0;
  const state = await (hasDeltas ? copyGraph(graph, { checkpointer }) : graph).getState({
    configurable: { thread_id: tuple.config.configurable?.thread_id, __pregel_checkpointer: checkpointer },
  });
  // LangGraph's own `next` omits a task that was resumed and then interrupted again.
  const unfinished = state.tasks.filter(
    ({ name, result, interrupts }) => result === undefined && (interrupts.length > 0 || state.next.includes(name)),
  );
  return {
    values: toChannels(graph, state),
    next: unfinished.map(({ name }) => name),
    tasks: await Promise.all(state.tasks.map(toHostedTask)),
  };
}

function toChannels(
  { streamChannelsAsIs: names }: CompiledLangGraph,
  { values, tasks }: StateSnapshot,
): GraphState["values"] {
  if (Array.isArray(names)) return values;
  // The state of an unfinished entrypoint still holds the previous call's result.
  return names === END && tasks.length > 0 ? {} : { [END]: values };
}

async function toHostedTask({
  id,
  name,
  state,
  interrupts,
  error,
  result,
}: StateSnapshot["tasks"][number]): Promise<HostedTask> {
  const ns: string | undefined = state && "configurable" in state ? state.configurable?.checkpoint_ns : undefined;
  return {
    id,
    name,
    interrupts: (await toPlainData(interrupts)) as OpenInterrupt[],
    ...(ns === undefined ? {} : { ns }),
    ...(error ? { error: String((error as Error).message ?? error) } : {}),
    ...(result === undefined ? {} : { result: await toPlainData(result) }),
  };
}
