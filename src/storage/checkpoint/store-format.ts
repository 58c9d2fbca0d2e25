/** A store has one format, and a process works only on that format. This file has the numbers, and the errors for any other. */

import { AgentmaticError } from "../../errors.ts";

/** The format of every kind of store. A release that changes what stored data means raises it by two. */
export const storeFormat = 6;
/** The format of a store whose migration has begun. Earlier releases refuse it as newer, and this one as unfinished. */
export const migratingFormat: number = storeFormat - 1;

export const migrateCommand = '"agentmatic-worker --migrate --stopped"';

/** Lets the migration and a store copy work on a store that processes refuse. Custom savers do not need it. */
export interface FormatAccess {
  /**
   * Returns the stored format, or undefined if the store is not set up. From then on, all methods of this saver except `setup` accept
   * a store of an earlier release.
   */
  open(): Promise<number | undefined>;
  /** Stores the format. If the store has an earlier release's layout, the same atomic step upgrades it and shuts that release out. */
  write(format: number): Promise<void>;
}

/**
 * Throws `FailedPrecondition` unless the stored format is between `oldest` and the current one.
 *
 * @param store The subject of the message, such as `The Postgres schema "agentmatic"`.
 */
export function checkFormat(store: string, stored: number, oldest: number = storeFormat): void {
  if (stored >= oldest && stored <= storeFormat) return;
  if (stored < oldest && oldest === storeFormat) throw olderFormatError(store, stored);
  const [reason, problem] =
    stored < oldest
      ? ["unreleased-format", "which no release wrote, so it cannot be migrated. Use a new store"]
      : ["newer-format", `but this version supports up to ${storeFormat}. Upgrade agentmatic`];
  throw new AgentmaticError("FailedPrecondition", `${store} has format ${stored}, ${problem}.`, {
    details: { reason, format: stored },
  });
}

export function olderFormatError(store: string, stored: number): AgentmaticError {
  const text =
    stored === migratingFormat
      ? `${store} is not fully migrated to format ${storeFormat}. Unless the migration is still running, run ${migrateCommand}.`
      : `${store} has the format of an earlier release. Stop every process that uses it, back it up, and run ${migrateCommand}.`;
  return new AgentmaticError("FailedPrecondition", text, { details: { reason: "older-format", format: stored } });
}
