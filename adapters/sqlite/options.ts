/** What a store in a file is told when it is opened. */
import { checkNames, invalid, type OptionNames } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import type { Synchronous } from "./connection.ts";

export interface SqliteSaverOptions {
  /** The file; relative to the working folder at construction. The same for every process. */
  path: string;
  /** The residency zone whose ids the store keeps: written by the first `setup()`, compared ever after. */
  zone?: string;
  /** The region the file lies in: written by the first `setup()`, compared ever after. */
  region?: string;
  /** How long a call waits for other processes' writes before it is `Unavailable`. 10,000 if not given. */
  busyTimeoutMs?: number;
  /** `full` (default): an answered write survives a power cut. `normal`: it survives the process, not the machine. */
  synchronous?: Synchronous;
  /** Test hook, for all writers of a store or none: writes are taken whatever their fence and head, to show what fences are for. */
  unsafeWithoutFence?: boolean;
  /** Test hook: keeps runs whatever their residency rule says. */
  unsafeWithoutResidency?: boolean;
  /** Test hook: called inside every write transaction, after its statements and before its COMMIT. */
  inTransaction?: () => void;
  ports?: Ports;
}

const names: OptionNames<SqliteSaverOptions> = {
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

/** Throws `InvalidArgument`, naming the option. */
export function checkOptions(options: SqliteSaverOptions): void {
  checkNames("", options, names, { filename: "path" });
  const { path, synchronous = "full", busyTimeoutMs = 0 } = options;
  if (typeof path !== "string" || path === "") throw invalid("path", "must be a file's path");
  if (path === ":memory:") throw invalid("path", "must be a file; MemorySaver keeps nothing on disk");
  if (synchronous !== "full" && synchronous !== "normal") throw invalid("synchronous", `must be "full" or "normal"`);
  if (!(Number.isFinite(busyTimeoutMs) && busyTimeoutMs >= 0)) throw invalid("busyTimeoutMs", "must be 0 or more");
}
