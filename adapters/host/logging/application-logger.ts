/** Logging for a coordinator that is embedded in an application. */
import { invalid } from "../../../src/errors.ts";
import type { Logger } from "../../../src/ports.ts";
import { withoutAmbientRun } from "../../../src/run/residency/ambient-run.ts";
import { environment } from "../config/environment.ts";
import { formatLogLine } from "./format-log-line.ts";
import { formatFrom, type Level, levelFrom, levels } from "./log-settings.ts";

type LevelMethods = { readonly [Name in Level]: (...args: never[]) => unknown };

/** `console`, a pino logger, or an object with a `log(level, message, fields)` method. */
export type ApplicationLogger = Logger | LevelMethods;

/** Throws `InvalidArgument` if `logger` has none of the supported shapes. */
export function adaptLogger(logger?: ApplicationLogger): Logger {
  // The library's own info lines would be noise in an application, but an author expects to see those of `ctx.log`.
  if (logger === undefined) return { ...adaptLogger(defaultLogger("warn")), forWorkflows: defaultLogger("info") };
  if (!hasLevelMethods(logger) && typeof logger?.log !== "function")
    throw invalid("logger", "must be console, a pino logger, or an object with log(level, message, fields)");
  return {
    log(level, message, fields = {}) {
      try {
        // The logger runs outside the run's context, or the outbound guard would close its connection. `ctx.log` checks residency itself.
        withoutAmbientRun(() => {
          if (!hasLevelMethods(logger)) return logger.log(level, message, fields);
          // Unlike the console, pino has no `log` method and takes the fields first.
          Reflect.apply(logger[level], logger, "log" in logger ? [message, fields] : [fields, message]);
        });
      } catch {
        // A broken logger must not interrupt a reconnect or a hand-off.
      }
    },
  };
}

function hasLevelMethods(logger: ApplicationLogger): logger is LevelMethods {
  return levels.every((level) => typeof (logger as Partial<LevelMethods> | null)?.[level] === "function");
}

/** Writes to stderr through the console, which leaves the application's streams untouched. */
function defaultLogger(defaultLevel: Level): Logger {
  const env = environment();
  const threshold = levels.indexOf(levelFrom(env, defaultLevel));
  const format = formatFrom(env, true);
  return {
    log(level, message, fields) {
      if (levels.indexOf(level) >= threshold)
        console.error(formatLogLine(format, level, message, { name: "agentmatic", ...fields }));
    },
  };
}
