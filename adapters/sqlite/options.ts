/** Options of `SqliteSaver` and their validation. */
import { checkNames, invalid, type OptionNames } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import type { Synchronous } from "./connection/connection.ts";

/** Options for `SqliteSaver`. */
export interface SqliteSaverOptions {
  /** The database file, shared by all processes. A relative path is resolved when the saver is constructed. */
  path: string;
  /** The store's residency zone. It is recorded by the first `setup()` and verified on every open. */
  zone?: string;
  /** The region where the file is stored. It is recorded by the first `setup()` and verified on every open. */
  region?: string;
  /** How long to wait for another process's lock before failing with `Unavailable`. Defaults to 10,000. */
  busyTimeoutMs?: number;
  /**
   * With `full` (the default), acknowledged writes survive a power failure. With `normal`, they survive only a process
   * crash.
   */
  synchronous?: Synchronous;
  /** For tests only: accepts writes without checking their fence or expected head. Set it on all writers or none. */
  unsafeWithoutFence?: boolean;
  /** For tests only: accepts runs without checking their residency rule. */
  unsafeWithoutResidency?: boolean;
  /** Test hook: called inside every write transaction, after its statements and before its COMMIT. */
  inTransaction?: () => void;
  /** Replaces runtime services such as the clock, mainly in tests. */
  ports?: Ports;
}

const optionNames: OptionNames<SqliteSaverOptions> = {
  path: true,
  zone: true,
  region: true,
  busyTimeoutMs: true,
  synchronous: true,
  unsafeWithoutFence: true,
  unsafeWithoutResidency: true,
  inTransaction: true,
  ports: true,
};

/** Throws `InvalidArgument` for an invalid option. */
export function checkOptions(options: SqliteSaverOptions): void {
  checkNames("", options, optionNames, { filename: "path" });
  const { path, synchronous = "full", busyTimeoutMs = 0 } = options;
  if (typeof path !== "string" || path === "") throw invalid("path", "must be a non-empty file path");
  if (path === ":memory:")
    throw invalid("path", '":memory:" is not supported. Use a file, or MemorySaver for in-memory storage.');
  if (synchronous !== "full" && synchronous !== "normal")
    throw invalid("synchronous", `must be "full" or "normal", got "${synchronous}"`);
  if (!(Number.isFinite(busyTimeoutMs) && busyTimeoutMs >= 0))
    throw invalid("busyTimeoutMs", `must be 0 or more, got ${busyTimeoutMs}`);
}
