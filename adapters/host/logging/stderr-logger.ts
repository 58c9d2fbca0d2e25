/** The logger of worker processes, which writes to stderr. */
import process from "node:process";
import { trace } from "@opentelemetry/api";
import { currentContextOrNone } from "../../../src/engine/graph/nodes/node-context.ts";
import type { Logger } from "../../../src/ports.ts";
import { logNames } from "../../../src/run/run-record.ts";
import { registeredContext } from "../../../src/run/telemetry/tracing/registered-api.ts";
import { formatLogLine, type LogFormat } from "./format-log-line.ts";
import { type Level, levels } from "./log-settings.ts";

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
  const { traceId, spanId } = trace.getSpan(registeredContext().active())?.spanContext() ?? {};
  return { ...(context ? logNames(context) : {}), node: context?.node, traceId, spanId };
}
