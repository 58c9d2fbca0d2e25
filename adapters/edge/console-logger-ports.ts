/** Ports for runtimes that provide only web standards and a console. */
import { type Ports, systemPorts } from "../../src/ports.ts";
import { formatLogLine } from "../host/logging/format-log-line.ts";

export const edgePorts: Ports = {
  ...systemPorts,
  logger: {
    log(level, message, fields = {}) {
      // Only warnings and errors are logged, because some platforms charge for console output.
      if (level === "warn" || level === "error") console[level](formatLogLine("json", level, message, fields));
    },
  },
};
