/**
 * Lets `agentmatic-worker --migrate` import a project whose modules call `setup()` on its store. On an earlier release's store that call
 * would throw, and keep the command from ever running. On SQLite it would migrate the file, even in a dry run.
 */

import { AgentmaticError } from "../../../src/errors.ts";

// Stored on globalThis because the project may load its own copy of this package.
const key = Symbol.for("agentmatic.migrateCommand");
const globals = globalThis as { [key]?: true };

/** From now on, `setup()` returns without touching an older store. The saver's other methods still refuse that store. */
export function markMigrateCommand(): void {
  globals[key] = true;
}

export function isMigrateCommand(): boolean {
  return globals[key] === true;
}

/** Rethrows an error of `setup()`, unless it refuses the store that this process is about to migrate. */
export function ignoreOlderFormatInMigration(thrown: unknown): void {
  if (!(isMigrateCommand() && AgentmaticError.is(thrown) && thrown.details.reason === "older-format")) throw thrown;
}
