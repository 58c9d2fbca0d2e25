/** Recognizes the state of the wrapper graph, in which release 0.1 ran LangGraph.js graphs. */
import { isObject } from "../../../run/request/field-validators.ts";
import { langgraphFeed } from "../../../run/store/langgraph-thread-ids.ts";

const wrapperChannels: readonly string[] = [langgraphFeed, "answers", "output"];

/** `channels` is any record keyed by channel name. */
export function hasWrapperChannels(channels: object): boolean {
  return (
    Object.hasOwn(channels, langgraphFeed) && Object.keys(channels).every((name) => wrapperChannels.includes(name))
  );
}

/** Returns the serialized result inside the wrapper graph's state, or undefined for any other value. */
export function wrapperOutput(values: unknown): readonly [type: string, data: string | Uint8Array] | undefined {
  if (!isObject(values) || !hasWrapperChannels(values)) return undefined;
  const { feed, output } = values;
  const isSerialized = Array.isArray(output) && (output[0] === "json" || output[0] === "bytes");
  return isSerialized && isObject(feed) && typeof feed.kind === "string" ? [output[0], output[1]] : undefined;
}
