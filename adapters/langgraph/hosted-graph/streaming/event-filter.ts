import type { StreamEvent } from "@langchain/core/tracers/log_stream";

/** Selects events by the name, type (such as `chat_model`) or tags of their runnable, as in LangChain's `streamEvents`. */
export type EventFilter = Partial<Record<`${"include" | "exclude"}${"Names" | "Types" | "Tags"}`, readonly string[]>>;

export function matchesFilter({ event, name, tags = [] }: StreamEvent, filter: EventFilter): boolean {
  if (event === "on_custom_event") return true;
  const type = event.slice("on_".length, event.lastIndexOf("_"));
  const matches = (rule: "include" | "exclude") =>
    filter[`${rule}Names`]?.includes(name) ||
    filter[`${rule}Types`]?.includes(type) ||
    tags.some((tag) => filter[`${rule}Tags`]?.includes(tag));
  const includesAll = !filter.includeNames && !filter.includeTypes && !filter.includeTags;
  return (includesAll || matches("include")) && !matches("exclude");
}
