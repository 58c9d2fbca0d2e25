/** Maps the return value of a functional entrypoint to channel writes. */
import { END, PREVIOUS } from "../execution-plan.ts";

/** Separates the value returned to the caller from the value saved for the thread's next run. */
export interface EntrypointFinal<Value, Save> {
  readonly value: Value;
  readonly save: Save;
  /** The type tag that LangGraph.js uses. */
  readonly __lg_type: "__pregel_final";
}

export function isFinal(value: unknown): value is EntrypointFinal<unknown, unknown> {
  return typeof value === "object" && value !== null && "__lg_type" in value && value.__lg_type === "__pregel_final";
}

/** Returns the channel writes for an entrypoint's return value. */
export function finalWrites(returned: unknown): Readonly<Record<string, unknown>> {
  return isFinal(returned)
    ? { [END]: returned.value, [PREVIOUS]: returned.save }
    : { [END]: returned, [PREVIOUS]: returned };
}
