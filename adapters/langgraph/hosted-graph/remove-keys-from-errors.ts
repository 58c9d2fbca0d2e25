/** LangGraph copies a node's error message, which may quote a provider's key or a database row, into pending writes and stream chunks. */

import { isObject } from "../../../src/run/request/field-validators.ts";
import { toSafeMessage } from "../../../src/util/safe-error.ts";

/** Takes a message, or LangGraph's `{ name, message }`. */
export function withoutKeys(error: unknown): unknown {
  if (typeof error === "string") return toSafeMessage(error, undefined);
  if (!isObject(error) || typeof error.message !== "string") return error;
  const message = toSafeMessage(error.message, error);
  return message === error.message ? error : { name: error.name, message };
}

/**
 * Removes API keys from the errors in a stream chunk. The graph's state is unchanged, even if it has a field named
 * `error`.
 */
export function withoutKeysInChunk(mode: unknown, chunk: unknown): unknown {
  if (!isObject(chunk)) return chunk;
  switch (mode) {
    case "tasks":
    case "lifecycle":
      return chunk.error ? { ...chunk, error: withoutKeys(chunk.error) } : chunk;
    case "tools":
      return chunk.event === "tool-error"
        ? { ...chunk, message: withoutKeys(chunk.message) }
        : withoutKeysInChunk("tasks", chunk);
    case "debug":
      return { ...chunk, payload: withoutKeysInChunk("tasks", chunk.payload) };
    case "events": {
      if (chunk.event === "on_custom_event" || !isObject(chunk.data)) return chunk;
      // The root's events repeat the chunks of the other modes, as `[mode, chunk]` or `[path, mode, chunk]`.
      const { chunk: inner } = chunk.data;
      if (chunk.event !== "on_chain_stream" || !Array.isArray(inner) || inner.length < 2)
        return { ...chunk, data: withoutKeysInChunk("tasks", chunk.data) };
      return {
        ...chunk,
        data: { ...chunk.data, chunk: inner.with(-1, withoutKeysInChunk(inner.at(-2), inner.at(-1))) },
      };
    }
    case "protocol": {
      const { method, params } = chunk;
      if (!isObject(params)) return chunk;
      const data = withoutKeysInChunk(method, params.data);
      return data === params.data ? chunk : { ...chunk, params: { ...params, data } };
    }
    default:
      return chunk;
  }
}
