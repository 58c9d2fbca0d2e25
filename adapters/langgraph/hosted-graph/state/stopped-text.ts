/** Keeps the text that a hosted graph had streamed when its run was cancelled. See `src/checkpoint/stopped-messages.ts`. */
import { AIMessage } from "@langchain/core/messages";
import type { TaskWrites } from "../../../../src/checkpoint/saver.ts";
import { buildStoppedWrite, readStoppedMessages } from "../../../../src/checkpoint/stopped-messages.ts";
import type { RuntimeContext } from "../../../../src/engine/execution/graph-runtime-interface.ts";
import type { RunScope } from "../../../../src/engine/execution/run-scope-types.ts";
import { withdrawCommand } from "../../../../src/engine/persistence/pending-commands.ts";
import type { Snapshot } from "../../../../src/engine/state/in-memory-snapshot.ts";
import { parseStateUpdate } from "../../../../src/engine/state/state-update-request.ts";
import { isOverwrite } from "../../../../src/graph/command.ts";
import { textOfContent } from "../../../../src/langgraph-api/graphs/message-conversion.ts";
import { isPlainObject } from "../../../../src/run/request/field-validators.ts";
import type { CompiledLangGraph } from "../definition/compiled-graph-helpers.ts";
import type { PreparedInvocation } from "../invocation/prepare-invocation.ts";
import type { CompanionThreadSync } from "../persistence/companion-thread-sync.ts";
import type { LangGraphChunk } from "../streaming/stream-graph.ts";
import { fromWire, toWire } from "./wire-values.ts";

/** A LangChain message chunk, or an event of stream protocol v2. */
interface Token {
  readonly id?: string;
  readonly type?: string;
  readonly content?: unknown;
  readonly event?: string;
  readonly role?: string;
  readonly delta?: { readonly type: string; readonly text?: string };
}

interface TokenMetadata {
  readonly run_id?: string;
  readonly langgraph_checkpoint_ns?: string;
}

export class HostedTextRecorder {
  readonly #scope: RunScope;
  /** In protocol v2, only the first event of a model call names its message. */
  readonly #idsByCall: Map<string, string> = new Map();

  constructor(scope: RunScope) {
    this.#scope = scope;
  }

  record([, mode, data]: LangGraphChunk): void {
    const { streamedText, cancellation, settings } = this.#scope;
    if (mode !== "messages" || !streamedText || cancellation.stopped) return;
    const [token, { langgraph_checkpoint_ns: task = "", run_id: call = task }] = data as [Token, TokenMetadata];
    if (settings.keepStoppedText === "root" && task.includes("|")) return;
    const { event, role = "ai", delta } = token;
    if (event === "message-start" && token.id && (role === "ai" || role === "assistant"))
      this.#idsByCall.set(call, token.id);
    if (event === "message-finish") this.#idsByCall.delete(call);
    const id = event ? this.#idsByCall.get(call) : token.type === "ai" && token.id;
    const text = delta?.type === "text-delta" ? delta.text : event ? "" : textOfContent(token.content);
    if (id && text) streamedText.append(id, text, task);
  }

  /** Without a reducer, the next input would replace the conversation. */
  toWrites({ channels }: CompiledLangGraph, { checkpointId, values }: Snapshot): readonly TaskWrites[] {
    const { streamedText, runId } = this.#scope;
    if (!streamedText || channels.messages?.lc_graph_name === "LastValue") return [];
    const messages = streamedText.draftsAfter(values.messages).map(({ id, text }) => ({
      type: "ai",
      id,
      content: text,
      tool_calls: [],
      invalid_tool_calls: [],
      additional_kwargs: {},
      response_metadata: { stopped: true },
    }));
    return messages.length > 0 ? [buildStoppedWrite(checkpointId, runId, messages)] : [];
  }
}

/** Puts the stopped messages ahead of those in an input or state update, which is how LangGraph gets them. */
export function prependStoppedMessages(update: unknown, writes: readonly TaskWrites[]): unknown {
  const stopped = readStoppedMessages(writes).map((fields) => new AIMessage({ content: "", ...fields }));
  if (stopped.length === 0 || !isPlainObject(update) || isOverwrite(update.messages)) return update;
  return { ...update, messages: [...stopped, ...[update.messages ?? []].flat()] };
}

/** Adds the stopped messages to new input, or withdraws them if the invocation repeats the step that was stopped. */
export async function resolveStoppedText(
  { journal }: RunScope,
  thread: CompanionThreadSync,
  prepared: PreparedInvocation,
): Promise<PreparedInvocation> {
  const { input, forkFrom, rollback } = prepared;
  if (rollback && !rollback.checkpointId) return prepared;
  const writes = await thread.readStoppedWrites(forkFrom);
  if (writes.length === 0) return prepared;
  if (input.kind === "input") {
    const extended = prependStoppedMessages(await fromWire(input.input), writes);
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
