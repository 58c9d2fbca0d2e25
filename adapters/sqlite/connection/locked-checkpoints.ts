/**
 * Avoids SQLite's WAL-reset bug (https://sqlite.org/wal.html#walresetbug), which loses commits if one process resets the WAL while
 * another begins a checkpoint. A reset needs the write lock, so on affected versions a second connection holds that lock during
 * each checkpoint. SQLite's automatic checkpoints do not take it.
 */
import { statSync } from "node:fs";
import { type Database, openDatabase } from "./driver.ts";

export interface LockedCheckpoints {
  /** Makes a checkpoint if the WAL has grown. Call it outside a transaction. Never throws. */
  checkpointIfDue(): void;
  close(): void;
}

/** The first patch release with the fix, in the older series that received it. Every series after 3.51 has it. */
const firstFixedPatch: Readonly<Record<number, number>> = { 44: 6, 50: 7, 51: 3 };
const maxWalBytes = 32 * 1024 * 1024;

export function hasWalResetBug(version: string): boolean {
  const [, minor = 0, patch = 0] = version.split(".").map(Number);
  return minor <= 51 && patch < (firstFixedPatch[minor] ?? Number.POSITIVE_INFINITY);
}

/** Replaces the connection's automatic checkpoints. Returns undefined if its SQLite has the fix. */
export async function lockCheckpoints(db: Database): Promise<LockedCheckpoints | undefined> {
  if (!hasWalResetBug(db.prepare<{ version: string }>("SELECT sqlite_version() AS version").get()!.version))
    return undefined;
  // This path has its symbolic links resolved, as the WAL's has.
  const { file } = db.prepare<{ file: string }>("PRAGMA database_list").get()!;
  // A reset shrinks the WAL to the limit, so its size exceeds the limit only while a checkpoint is due.
  db.exec(`PRAGMA wal_autocheckpoint = 0; PRAGMA journal_size_limit = ${maxWalBytes}`);
  const lockHolder = await openDatabase(file);
  return {
    checkpointIfDue() {
      try {
        if (statSync(`${file}-wal`).size <= maxWalBytes) return;
        lockHolder.exec("BEGIN IMMEDIATE");
        db.exec("PRAGMA wal_checkpoint(PASSIVE)");
      } catch {
        // Usually another process is writing. As with an automatic checkpoint, the next commit tries again.
      }
      if (lockHolder.inTransaction) lockHolder.exec("ROLLBACK");
    },
    close: () => lockHolder.close(),
  };
}
