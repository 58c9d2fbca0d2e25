/** Turns the events of a native or hosted run into LangGraph's stream chunks, from which both protocols are derived. */

import type { JoinedEvent } from "../../../run/api/runs-api.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { type FlatMessage, isFlatMessage, toClientValues } from "../graphs/message-conversion.ts";
import type { ServedGraph } from "../graphs/served-graph-inspector.ts";

export interface DecodedChunk {
  /** The subgraph's path, empty for the root graph. */
  readonly path: readonly string[];
  /** A LangGraph stream mode, `protocol`, `protocol-token`, `commit` for a stored checkpoint, or the notice `retract` or `gap`. */
  readonly mode: string;
  readonly data: unknown;
}

export type MessageTuple = readonly [message: FlatMessage, metadata: Readonly<Record<string, unknown>>];

export class ChunkDecoder {
  readonly isHosted: boolean;
  readonly #graph: ServedGraph | undefined;

  constructor(graph: ServedGraph | undefined) {
    this.#graph = graph;
    this.isHosted = graph?.plan.hosted === true;
  }

  decode(event: JoinedEvent): DecodedChunk | undefined {
    const { kind, ns, node, data, cached } = event;
    const path = ns === "" ? [] : ns.split("|");
    if (this.isHosted && kind === "custom" && isObject(data) && Array.isArray(data.langgraph))
      return unwrapHostedChunk(data.langgraph);
    switch (kind) {
      case "values":
        return { path, mode: kind, data: toClientValues(this.#graph, data) };
      case "updates":
        return {
          path,
          mode: kind,
          data: { [node]: toClientValues(this.#graph, data), ...(cached && { __metadata__: { cached } }) },
        };
      case "checkpoints": {
        const checkpoint = data as JsonObject;
        return {
          path,
          mode: "commit",
          data: { ...checkpoint, values: toClientValues(this.#graph, checkpoint.values ?? {}) },
        };
      }
      case "messages":
        return this.isHosted ? { path, mode: kind, data } : decodeNativeToken(event, path);
      case "gap": {
        const { kinds } = data as { kinds?: readonly string[] };
        const lacksTokens = kinds?.some((missed) => missed === "messages" || (this.isHosted && missed === "custom"));
        return lacksTokens === false ? undefined : { path, mode: kind, data };
      }
      default:
        return { path, mode: kind, data };
    }
  }
}

function unwrapHostedChunk(wrapped: readonly unknown[]): DecodedChunk | undefined {
  const [path, mode, data] = wrapped as [string[], string, unknown];
  const repeatsCommit = path.length === 0 && (mode === "values" || mode === "updates");
  return repeatsCommit ? undefined : { path, mode, data };
}

function decodeNativeToken({ data, node, taskId }: JoinedEvent, path: readonly string[]): DecodedChunk | undefined {
  if (!Array.isArray(data)) return undefined;
  const [given, origin] = data as [unknown, JsonObject];
  const token = isObject(given) ? given : { delta: String(given) };
  if (token.type === "retract") return { path, mode: "retract", data: { messageId: token.id } };
  const message = isFlatMessage(token)
    ? token
    : { type: "ai", id: token.id ?? taskId, content: "", ...toChunkFields(token) };
  const taskPath = [...path, `${node}:${origin.step}`].join("|");
  const metadata = {
    ...origin,
    langgraph_node: node,
    langgraph_step: origin.step,
    langgraph_checkpoint_ns: taskPath,
    tags: [],
  };
  return { path, mode: "messages", data: [message, metadata] };
}

function toChunkFields({ type, delta, content, toolCallId, toolName }: Readonly<Record<string, unknown>>): object {
  if (type === "reasoning-delta") return { additional_kwargs: { reasoning_content: delta } };
  if (typeof toolCallId !== "string") return { content: delta ?? content ?? "" };
  // Clients merge a call's chunks by index. Deriving it from the ID keeps it stable across reconnects.
  const index = Number.parseInt(hashJson(toolCallId, 7), 16);
  const fields = type === "tool-input-start" ? { id: toolCallId, name: toolName, args: "" } : { args: delta };
  return { tool_call_chunks: [{ type: "tool_call_chunk", index, ...fields }] };
}
