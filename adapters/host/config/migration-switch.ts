/**
 * Lets a command import a project whose modules call `setup()` on its store. On an earlier release's store that call would throw, and keep
 * `agentmatic-worker --migrate` from ever running. On SQLite it would migrate the file, even in a dry run or a command that only reads.
 */

import { AgentmaticError } from "../../../src/errors.ts";

// Stored on globalThis because the project may load its own copy of this package.
const key = Symbol.for("agentmatic.keepOlderStores");
const globals = globalThis as { [key]?: true };

/** From now on, `setup()` returns without touching an older store. The saver's other methods still refuse that store. */
export function keepOlderStores(): void {
  globals[key] = true;
}

export function keepsOlderStores(): boolean {
  return globals[key] === true;
}

/** Rethrows an error of `setup()`, unless it refuses an older store that this process leaves as it is. */
export function ignoreOlderFormatIfKept(thrown: unknown): void {
  if (!(keepsOlderStores() && AgentmaticError.is(thrown) && thrown.details.reason === "older-format")) throw thrown;
}
