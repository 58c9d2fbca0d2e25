/** The interface of one step of the migration, which converts what earlier releases stored. */

import type { Plan } from "../engine/graph/execution-plan.ts";
import type { Ports } from "../ports.ts";
import type { Saver } from "../storage/checkpoint/saver.ts";

export interface MigrationContext {
  /**
   * The store of one zone, which encrypts and decrypts like the app's. No other process uses it, and the residency rules allow this
   * process to read all of it.
   */
  readonly saver: Saver;
  /** Set if only some threads are encrypted. `saver` is then the plain one. See `select-saver.ts`. */
  readonly encryptingSaver?: Saver;
  readonly ports: Ports;
  /** The app's graphs by name. Empty if the command has found no graph module, or if the application itself calls `setup()` on a SQLite file. */
  readonly graphs: ReadonlyMap<string, Plan>;
}

/** A bounded number of records that a step has read and decoded, but not changed yet. */
export interface MigrationPage {
  /** How many of the records need converting. */
  readonly count: number;
  /** Converts them. The process may be killed at any write. A dry run does not call this. */
  convert(): Promise<void>;
}

/**
 * A step must be idempotent. It runs on the data of any earlier release, on data that it has converted in part or in full, and on
 * what this release has written since, because the command can be repeated at any time.
 */
export interface MigrationStep {
  /** What the step counts, as a plural noun for progress lines, such as "unindexed documents". */
  readonly subject: string;
  /**
   * Runs before any step changes the store, and writes nothing.
   *
   * @throws `FailedPrecondition` with the fix, if the step would lack something, such as a workflow's code.
   */
  check?(context: MigrationContext): Promise<void>;
  /**
   * Reads the store page by page, and writes nothing itself. It must advance by a cursor, because a dry run converts no page. It
   * runs once before anything changes, so a record that it cannot decrypt stops the migration in time. It skips a corrupt record.
   */
  scan(context: MigrationContext): AsyncIterable<MigrationPage>;
}
