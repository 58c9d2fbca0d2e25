/** Keeps the text that a hosted graph had streamed when its run was cancelled. See `src/storage/checkpoint/format/stopped-messages.ts`. */
import { AIMessage } from "@langchain/core/messages";
import type { StateSnapshot } from "@langchain/langgraph";
import { isOverwrite } from "../../../../src/engine/graph/command.ts";
import { withdrawCommand } from "../../../../src/engine/records/checkpoints/pending-commands.ts";
import { parseStateUpdate } from "../../../../src/engine/records/requests/state-update-request.ts";
import type { RunScope } from "../../../../src/engine/scope/run-scope.ts";
import type { RuntimeContext } from "../../../../src/engine/scope/runtime-context.ts";
import type { Snapshot } from "../../../../src/engine/state/in-memory-snapshot.ts";
import { isPlainObject } from "../../../../src/run/request/field-validators.ts";
import { buildStoppedWrite, readStoppedMessages } from "../../../../src/storage/checkpoint/format/stopped-messages.ts";
import { toHostedStoppedMessage } from "../../../../src/storage/checkpoint/langgraph/hosted-text-recorder.ts";
import type { TaskWrites } from "../../../../src/storage/checkpoint/saver.ts";
import type { CompiledLangGraph } from "../compiled-graph-helpers.ts";
import type { PreparedInvocation } from "../invocation/prepare-invocation.ts";
import type { CompanionThreadSync } from "../persistence/companion-thread-sync.ts";
import { fromWire, toWire } from "../values/wire-values.ts";
import { isStoppedMessage, noteStoppedMessages } from "./note-stopped-messages.ts";

export function buildStoppedWrites(
  { streamedText, runId }: RunScope,
  graph: CompiledLangGraph,
  { checkpointId, values }: Snapshot,
): readonly TaskWrites[] {
  if (!streamedText || !appendsMessages(graph)) return [];
  const messages = streamedText.draftsAfter(values.messages).map(toHostedStoppedMessage);
  return messages.length > 0 ? [buildStoppedWrite(checkpointId, runId, messages)] : [];
}

/** Adds the text that was stopped at this state, which LangGraph's own checkpoint does not have. */
export function withStoppedText(
  graph: CompiledLangGraph,
  state: StateSnapshot,
  writes: readonly TaskWrites[],
): StateSnapshot {
  const messages: unknown = state.values?.messages;
  if (!Array.isArray(messages)) return state;
  const own = writes.filter(({ checkpointId }) => checkpointId === state.config.configurable?.checkpoint_id);
  const added = readMessages(graph, own).filter(({ id }) => !messages.some((message) => message?.id === id));
  return added.length > 0 ? { ...state, values: { ...state.values, messages: [...messages, ...added] } } : state;
}

/** Puts the stopped messages ahead of those in an input or state update, which is how LangGraph gets them. */
export function prependStoppedMessages(
  graph: CompiledLangGraph,
  update: unknown,
  writes: readonly TaskWrites[],
): unknown {
  const stopped = readMessages(graph, writes);
  if (stopped.length === 0 || !isPlainObject(update) || isOverwrite(update.messages)) return update;
  return { ...update, messages: [...stopped, ...[update.messages ?? []].flat()] };
}

/** Adds the stopped messages to new input, or withdraws them if the invocation repeats the step that was stopped. */
export async function resolveStoppedText(
  { journal }: RunScope,
  graph: CompiledLangGraph,
  thread: CompanionThreadSync,
  prepared: PreparedInvocation,
): Promise<PreparedInvocation> {
  const { input, forkFrom, rollback } = prepared;
  if (rollback && !rollback.checkpointId) return prepared;
  const writes = await thread.readStoppedWrites(forkFrom);
  const { messages } = thread.snapshot.values;
  if (writes.length > 0 || (Array.isArray(messages) && messages.some(isStoppedMessage))) await noteStoppedMessages();
  if (writes.length === 0) return prepared;
  if (input.kind === "input") {
    const extended = prependStoppedMessages(graph, await fromWire(input.input), writes);
    return { ...prepared, input: { ...input, input: await toWire(extended) } };
  }
  if (!forkFrom) await journal.save(writes.map(withdrawCommand));
  return prepared;
}

/** Returns the stopped text that a thread's copy inherits. It is not in the companion thread, from which the copy is made. */
export async function copyStoppedWrites(
  { saver, scope, input }: RuntimeContext,
  { checkpointId }: Snapshot,
): Promise<readonly TaskWrites[]> {
  const request = parseStateUpdate(input());
  if (request.kind !== "copy") return [];
  const messages = readStoppedMessages((await saver.get(request.threadId, "", request.checkpointId))?.writes ?? []);
  return messages.length > 0 ? [buildStoppedWrite(checkpointId, scope.runId, messages)] : [];
}

function readMessages(graph: CompiledLangGraph, writes: readonly TaskWrites[]): AIMessage[] {
  return appendsMessages(graph)
    ? readStoppedMessages(writes).map((fields) => new AIMessage({ content: "", ...fields }))
    : [];
}

/** Without a reducer, the next input would replace the conversation. */
function appendsMessages({ channels }: CompiledLangGraph): boolean {
  return channels.messages?.lc_graph_name !== "LastValue";
}
