/** Reads the log level and format from the environment. */
import type { Env } from "../config/environment.ts";
import type { LogFormat } from "./format-log-line.ts";

export const levels = ["debug", "info", "warn", "error"] as const;

export type Level = (typeof levels)[number];

/** Reads the log level from AGENTMATIC_LOG. */
export function levelFrom(env: Env, fallback: Level = "info"): Level {
  const wanted = env.AGENTMATIC_LOG?.toLowerCase();
  return levels.find((level) => level === wanted) ?? fallback;
}

/** Reads the format from AGENTMATIC_LOG_FORMAT. Default: text on a terminal, otherwise JSON. */
export function formatFrom(env: Env, terminal: boolean): LogFormat {
  const wanted = env.AGENTMATIC_LOG_FORMAT?.toLowerCase();
  if (wanted === "json" || wanted === "text") return wanted;
  return terminal ? "text" : "json";
}
