/** The logger of worker processes, which writes to stderr. */
import process from "node:process";
import { trace } from "@opentelemetry/api";
import { currentContextOrNone } from "../../../src/graph/nodes/node-context.ts";
import type { Logger } from "../../../src/ports.ts";
import { logNames } from "../../../src/run/record.ts";
import type { Env } from "../config/environment.ts";
import { formatLogLine, type LogFormat } from "./format-log-line.ts";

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

/**
 * Creates the logger. Lines that cannot be written (full disk, closed pipe) are dropped and counted in the next line's
 * `lostLines`.
 */
export function stderrLogger(minLevel: Level, format: LogFormat): Logger {
  const threshold = levels.indexOf(minLevel);
  let lost = 0;
  // Without a listener the failed write would end the process, and its runs with it.
  process.stderr.on("error", () => {});
  return {
    log(level, message, fields = {}) {
      if (levels.indexOf(level) < threshold) return;
      const reportedLost = lost;
      lost = 0;
      const line = formatLogLine(format, level, message, {
        ...contextFields(),
        ...fields,
        lostLines: reportedLost || undefined,
      });
      process.stderr.write(`${line}\n`, (error) => {
        if (error) lost += reportedLost + 1;
      });
    },
  };
}

/** Returns the current run, node and span as fields, so that log lines can be correlated with them. */
function contextFields(): Readonly<Record<string, unknown>> {
  const context = currentContextOrNone();
  const { traceId, spanId } = trace.getActiveSpan()?.spanContext() ?? {};
  return { ...(context ? logNames(context) : {}), node: context?.node, traceId, spanId };
}
