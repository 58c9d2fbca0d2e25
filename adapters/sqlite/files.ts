/**
 * SQLite goes on writing to a file that was deleted or replaced while it was open, and answers as if all was well
 * (https://www.sqlite.org/howtocorrupt.html#unlink).
 */
import { realpathSync, statSync } from "node:fs";
import { AgentmaticError } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";

/** Between two looks. All before the deletion is lost as well: what counts is that it does not go on. */
const lookMs = 100;

export class Files {
  readonly #path: string;
  readonly #clock: Ports["clock"];
  readonly #known: readonly (readonly [path: string, id: string | undefined])[];
  #lookedMs = Number.NEGATIVE_INFINITY;

  /** Once a connection has read from the file, so that its log is there. */
  constructor(path: string, clock: Ports["clock"]) {
    this.#path = path;
    this.#clock = clock;
    try {
      // The working directory may change, and so may where a link leads.
      const real = realpathSync(path);
      this.#known = [real, `${real}-wal`, `${real}-shm`].map((file) => [file, idOf(file)]);
    } catch {
      // Deno's permissions may be for a link, and not for where it leads.
      this.#known = [];
    }
  }

  /** Throws `FailedPrecondition` where the store, its log or the file of its locks is not the file that was opened. */
  check(): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#lookedMs < lookMs) return;
    for (const [file, id] of this.#known) {
      if (id === undefined || idOf(file) === id) continue;
      const text = `SQLite ${this.#path}: ${file} was deleted or replaced while it was open: start the process again`;
      throw new AgentmaticError("FailedPrecondition", text);
    }
    this.#lookedMs = nowMs;
  }
}

/**
 * Throws `FailedPrecondition` for a file with hard links: each name has a log and locks of its own
 * (https://www.sqlite.org/howtocorrupt.html#multiple_links_to_the_same_file). Before it is opened, as that may write to it.
 */
export function checkOneName(path: string): void {
  if (namesOf(path) < 2) return;
  const text = `SQLite ${path}: the file has several names (hard links), under which writers would not see each other`;
  throw new AgentmaticError("FailedPrecondition", text);
}

/** 0 where it is no file that can be looked at: to open it says why. */
function namesOf(path: string): number {
  try {
    const found = statSync(path);
    return found.isFile() ? found.nlink : 0;
  } catch {
    return 0;
  }
}

function idOf(path: string): string | undefined {
  const found = statSync(path, { bigint: true, throwIfNoEntry: false });
  return found && `${found.dev} ${found.ino}`;
}
