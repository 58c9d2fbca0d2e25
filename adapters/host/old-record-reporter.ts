/**
 * Reports the runs that a process of an earlier release has stored after the migration. Redis and S3 cannot shut such a process
 * out, so in a migrated store each new run record carries the format.
 */

import { type Logger, silentLogger } from "../../src/ports.ts";
import type { RunSpec } from "../../src/run/run-record.ts";
import { migrateCommand, storeFormat } from "../../src/storage/checkpoint/store-format.ts";
import { processWarningLogger } from "./logging/process-warning-logger.ts";

export class OldRecordReporter {
  /** When the last migration finished. Undefined for a store that no earlier release has used. */
  migratedAtMs: number | undefined;
  readonly #logger: Logger;
  #hasReported = false;

  constructor(logger: Logger) {
    this.#logger = logger === silentLogger ? processWarningLogger : logger;
  }

  /** The field to add to a new run record. */
  get stamp(): { readonly format?: number } {
    return this.migratedAtMs === undefined ? {} : { format: storeFormat };
  }

  /** Logs the first old record that this process reads. */
  check({ runId, createdAtMs }: RunSpec, format: number | undefined): void {
    if (format !== undefined || this.#hasReported || !(createdAtMs > (this.migratedAtMs ?? Number.NaN))) return;
    this.#hasReported = true;
    const text = `A process of an earlier release has stored a run since the migration. Stop it and all other processes, and run ${migrateCommand} again`;
    this.#logger.log("error", text, { runId });
  }
}
