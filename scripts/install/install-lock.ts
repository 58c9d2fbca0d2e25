import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { root } from "../command.ts";

const maxWaitMs = 900_000;

/**
 * Runs `install` while no other process of this checkout holds the lock `name`. Parallel tests may need the same tool.
 * Node has no file locks, so a SQLite transaction serves as one. The system releases it if the process is killed.
 */
export function withInstallLock(name: string, install: () => void): void {
  const { DatabaseSync } = process.getBuiltinModule("node:sqlite");
  const folder = join(root, ".agentmatic", "install-locks");
  mkdirSync(folder, { recursive: true });
  const lock = new DatabaseSync(join(folder, encodeURIComponent(name)), { timeout: maxWaitMs });
  try {
    lock.exec("BEGIN EXCLUSIVE");
    install();
  } finally {
    lock.close();
  }
}
