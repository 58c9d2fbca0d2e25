import process from "node:process";
import { format } from "node:util";
import { environment } from "../../adapters/host/config/environment.ts";
import { formatLogLine } from "../../adapters/host/logging/format-log-line.ts";
import { formatFrom, type Level, levelFrom, levels } from "../../adapters/host/logging/log-settings.ts";

const loggerKey = Symbol.for("langgraph.api.sdk-logger");
const methodsByLevel: Readonly<Record<Level, readonly string[]>> = {
  error: ["error"],
  warn: ["warn"],
  info: ["info", "help", "data"],
  debug: ["debug", "prompt", "http", "verbose", "input", "silly"],
};

/** Provides `getLogger()` of `@langchain/langgraph-sdk/logging`, which otherwise throws while a graph is loaded. */
export function registerSdkLogger(): void {
  if (loggerKey in globalThis) return;
  const logger: Record<string, (...parts: unknown[]) => object> = {};
  for (const level of levels) {
    for (const method of methodsByLevel[level]) {
      logger[method] = (...parts) => {
        writeLine(level, parts);
        return logger;
      };
    }
  }
  Reflect.set(globalThis, loggerKey, logger);
}

function writeLine(level: Level, parts: readonly unknown[]): void {
  const env = environment();
  if (levels.indexOf(level) >= levels.indexOf(levelFrom(env)))
    console.error(formatLogLine(formatFrom(env, process.stderr.isTTY), level, format(...parts), { name: "graph" }));
}
