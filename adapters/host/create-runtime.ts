/**
 * Process access and ports for a JavaScript runtime. One factory serves all three, since Deno and Bun implement
 * node:process.
 */

import process from "node:process";
import { type Ports, systemPorts } from "../../src/ports.ts";
import { environment } from "./config/environment.ts";
import { formatFrom, levelFrom } from "./logging/log-settings.ts";
import { stderrLogger } from "./logging/stderr-logger.ts";

export type RuntimeName = "node" | "deno" | "bun";
export type Signal = "SIGTERM" | "SIGINT";

/** The process-level services of Node, Deno or Bun. */
export interface Runtime {
  readonly name: RuntimeName;
  readonly version: string;
  readonly ports: Ports;
  readonly env: Readonly<Record<string, string | undefined>>;
  /** Command-line arguments, excluding the program name. */
  readonly args: readonly string[];
  /** Returns the current working directory. */
  readonly folder: () => string;
  onSignal(signal: Signal, listener: () => void): void;
  /** Ends the process; `code` 0 is success. */
  exit(code: number): never;
}

export function createRuntime(name: RuntimeName, version: string): Runtime {
  return {
    name,
    version,
    ports: {
      ...systemPorts,
      logger: stderrLogger(levelFrom(environment()), formatFrom(environment(), process.stderr.isTTY)),
    },
    env: environment(),
    args: process.argv.slice(2),
    folder: () => process.cwd(),
    onSignal(signal, listener) {
      process.on(signal, listener);
    },
    exit: (code) => process.exit(code),
  };
}
