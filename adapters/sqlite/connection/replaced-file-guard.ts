/**
 * Detects a database file that was deleted or replaced while open. SQLite would keep writing to it without an error
 * (https://www.sqlite.org/howtocorrupt.html#unlink).
 */
import { realpathSync, statSync } from "node:fs";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Ports } from "../../../src/ports.ts";

/** A periodic check is enough: a deletion loses the earlier data anyway, and the aim is to stop further writes. */
const checkIntervalMs = 100;

export class ReplacedFileGuard {
  readonly #path: string;
  readonly #clock: Ports["clock"];
  readonly #known: readonly (readonly [path: string, id: string | undefined])[];
  #lastCheckMs = Number.NEGATIVE_INFINITY;

  /** Create this after the first read, so that the WAL file exists. */
  constructor(path: string, clock: Ports["clock"]) {
    this.#path = path;
    this.#clock = clock;
    try {
      // Resolve the path now, because the working directory or a symlink may change.
      const real = realpathSync(path);
      this.#known = [real, `${real}-wal`, `${real}-shm`].map((file) => [file, idOf(file)]);
    } catch {
      // Deno may have permission for a symlink but not for its target.
      this.#known = [];
    }
  }

  /** Throws `FailedPrecondition` if the database, WAL or shared-memory file was deleted or replaced. */
  check(): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#lastCheckMs < checkIntervalMs) return;
    for (const [file, id] of this.#known) {
      if (id === undefined || idOf(file) === id) continue;
      const text = `SQLite ${this.#path}: ${file} was deleted or replaced while it was open. Restart the process.`;
      throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "store-replaced" } });
    }
    this.#lastCheckMs = nowMs;
  }
}

function idOf(path: string): string | undefined {
  const found = statSync(path, { bigint: true, throwIfNoEntry: false });
  return found && `${found.dev} ${found.ino}`;
}
