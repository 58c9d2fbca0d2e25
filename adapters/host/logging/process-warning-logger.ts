import type { Logger } from "../../../src/ports.ts";
import { emitWarning } from "../../../src/util/optional-runtime-apis.ts";

/** Reports warnings and errors as process warnings, for problems that must be visible to an application without a logger. */
export const processWarningLogger: Logger = {
  log(level, message, fields) {
    if (level !== "warn" && level !== "error") return;
    emitWarning(fields ? `${message} ${JSON.stringify(fields)}` : message);
  },
};
