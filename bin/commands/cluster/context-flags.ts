/** `--context` and `--user`, for every command that starts a run. */
import type { NewRunOptions } from "../../../src/run/api/runs-api.ts";
import { parseJsonObject } from "./json-arguments.ts";

export interface ContextFlags {
  readonly context?: string;
  readonly user?: string;
}

export function parseContextFlags({ context, user }: ContextFlags): Pick<NewRunOptions, "context" | "settings"> {
  return {
    ...(context !== undefined && { settings: { context: parseJsonObject("--context", context) } }),
    ...(user !== undefined && { context: { user } }),
  };
}
