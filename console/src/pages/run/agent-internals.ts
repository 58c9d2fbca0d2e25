import type { JsonValue } from "@bufbuild/protobuf";
import { isObject } from "../../api/messages.ts";

/** Leaves out the bookkeeping that an agent adds to its state. The page shows tokens and cost among the run's facts. */
export function omitAgentInternals(state: JsonValue): JsonValue {
  if (!isObject(state) || !isObject(state.usage) || !("lastInputTokens" in state.usage)) return state;
  const { usage: _usage, ...own } = state;
  return own;
}
