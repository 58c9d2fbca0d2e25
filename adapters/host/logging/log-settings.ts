/** Reads the log level and format from the environment. */
import { invalid } from "../../../src/errors.ts";
import type { Env } from "../config/environment.ts";
import { unquote } from "../config/unquote-setting.ts";
import type { LogFormat } from "./format-log-line.ts";

export const levels = ["debug", "info", "warn", "error"] as const;

export type Level = (typeof levels)[number];

/** Reads the log level from AGENTMATIC_LOG. Throws `InvalidArgument`. */
export function levelFrom(env: Env, fallback: Level = "info"): Level {
  return readChoice(env, "AGENTMATIC_LOG", levels) ?? fallback;
}

/** Reads the format from AGENTMATIC_LOG_FORMAT. Default: text on a terminal, otherwise JSON. Throws `InvalidArgument`. */
export function formatFrom(env: Env, terminal: boolean): LogFormat {
  return readChoice(env, "AGENTMATIC_LOG_FORMAT", ["json", "text"] as const) ?? (terminal ? "text" : "json");
}

function readChoice<Choice extends string>(env: Env, variable: string, choices: readonly Choice[]): Choice | undefined {
  const text = unquote(env[variable] ?? "").toLowerCase();
  const choice = choices.find((each) => each === text);
  if (text !== "" && !choice) throw invalid(variable, `must be one of ${choices.join(", ")}`);
  return choice;
}
