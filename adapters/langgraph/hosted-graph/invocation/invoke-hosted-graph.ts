/** Invokes a LangGraph.js graph on its companion thread. Repeating an invocation resumes the previous attempt. */

import { type CheckpointTuple, INTERRUPT } from "@langchain/langgraph-checkpoint";
import type { OpenInterrupt } from "../../../../src/storage/checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { AgentmaticSaver } from "../../checkpointer/agentmatic-saver.ts";
import type { CompiledLangGraph } from "../compiled-graph-helpers.ts";
import { unknownInterruptId } from "../interrupts/interrupt-ledger.ts";
import { hitsInterruptAfter } from "../interrupts/reapply-breakpoints.ts";
import { importLangGraph } from "../lazy-import-langgraph.ts";
import { AttemptSaver, type AttemptSaverOptions } from "../persistence/attempt-saver.ts";
import type { InvocationInput, LangGraphCommandFields } from "../request/decode-run-request.ts";
import type { InvocationConfig, StreamSettings } from "../request/decode-run-settings.ts";
import { type LangGraphChunk, streamGraph } from "../streaming/stream-graph.ts";
import { fromWire, unpackResumeValue } from "../values/wire-values.ts";
import { enforceBoundaries } from "./superstep-boundaries.ts";

export interface Invocation extends Omit<AttemptSaverOptions, "beforeResume"> {
  readonly saver: Saver;
  readonly input: InvocationInput;
  /** The `resume` of LangGraph's Command, usually keyed by interrupt ID. */
  readonly resume?: unknown;
  readonly config: InvocationConfig;
  readonly stream: StreamSettings;
  readonly draining: () => boolean;
  readonly onChunk: (chunk: LangGraphChunk) => Promise<void>;
}

export type InvocationResult =
  | { readonly end: "drained" }
  | { readonly end: "failed"; readonly thrown: unknown }
  /** `interrupted` without interrupts means a breakpoint. `values` is the last streamed state. */
  | {
      readonly end: "succeeded" | "interrupted";
      readonly interrupts: readonly OpenInterrupt[];
      readonly values: unknown;
    };

/** A resume value that matches no interrupt. A Command with no resume value at all would restart the subgraphs. */
const emptyResume = { [unknownInterruptId]: null };

/** Throws store errors, and returns the graph's own errors as `failed`. */
export async function invokeHostedGraph(invocation: Invocation): Promise<InvocationResult> {
  const { graph, saver, invoke, config } = invocation;
  const { GraphInterrupt } = await importLangGraph();
  const reader = new AgentmaticSaver(saver, { invoke });
  const beforeResume = async (tuple: CheckpointTuple) => {
    if (await hitsInterruptAfter(graph, config.interruptAfter, tuple, reader)) throw new GraphInterrupt();
  };
  const checkpointer = new AttemptSaver(saver, { ...invocation, beforeResume });
  const result = await runGraph(invocation, checkpointer).finally(() => checkpointer.close());
  checkpointer.throwIfFailed();
  return result;
}

async function runGraph(invocation: Invocation, checkpointer: AttemptSaver): Promise<InvocationResult> {
  const { graph, stream, isInputApplied } = invocation;
  const { isGraphInterrupt, isInterrupted } = await importLangGraph();
  const { control, isDrain } = await enforceBoundaries(graph, checkpointer, invocation.draining);
  const configurable = { ...invocation.config.configurable, __pregel_checkpointer: checkpointer };
  const config = { ...invocation.config, configurable, control, durability: "sync" };
  let isStopped = false;
  let values: unknown;
  const onChunk = (chunk: LangGraphChunk) => {
    const [path, mode, data] = chunk;
    if (path.length === 0 && mode === "values") {
      if (isInterrupted(data)) isStopped = true;
      else values = data;
    }
    return invocation.onChunk(chunk);
  };
  try {
    const input = isInputApplied ? null : await buildInput(invocation);
    await streamGraph({ graph, input, config, settings: stream, onChunk });
  } catch (thrown) {
    if (isDrain(thrown)) return { end: "drained" };
    if (!isGraphInterrupt(thrown)) return { end: "failed", thrown };
    // The breakpoint check threw before the root graph's loop started, so emit what the loop would have emitted.
    for (const mode of ["updates", "values"]) await onChunk([[], mode, { [INTERRUPT]: [] }]);
  }
  const interrupts = [...checkpointer.raisedInterrupts.values()];
  if (!isStopped && interrupts.length === 0) return { end: "succeeded", interrupts, values };
  // If one task is interrupted while a parallel subgraph drains, LangGraph reports only the interrupt. Report the
  // drain, so that the subgraph is finished later.
  return control?.hasDrained ? { end: "drained" } : { end: "interrupted", interrupts, values };
}

async function buildInput({ graph, input, resume }: Invocation): Promise<unknown> {
  if (input.kind === "input") return await fromWire(input.input);
  if (input.kind === "go" || input.kind === "look") return null;
  const { Command, Send } = await importLangGraph();
  const turns = input.kind === "command" ? [input] : (input.turns ?? []);
  const update = await mergeUpdates(graph, turns);
  const goto = turns
    .flatMap((command) => command.goto ?? [])
    .map(async (target) => (typeof target === "string" ? target : new Send(target.node, await fromWire(target.args))));
  return new Command({
    ...(goto.length > 0 ? { goto: await Promise.all(goto) } : {}),
    ...(input.kind === "resume" ? { resume: await unpackResumeValue(resume ?? emptyResume) } : {}),
    ...(update.length > 0 ? { update } : {}),
  });
}

/**
 * Merges several updates as if they were applied in order. A channel without a reducer receives only its last value.
 */
async function mergeUpdates(
  { channels }: CompiledLangGraph,
  turns: readonly LangGraphCommandFields[],
): Promise<[string, unknown][]> {
  const writes: [string, unknown][] = [];
  for (const { update } of turns) {
    const given = (update && (await fromWire(update))) ?? [];
    writes.push(...(Array.isArray(given) ? (given as [string, unknown][]) : Object.entries(given)));
  }
  const lastOf = (name: string) => writes.findLastIndex(([other]) => other === name);
  return writes.filter(([name], index) => channels[name]?.lc_graph_name !== "LastValue" || lastOf(name) === index);
}
