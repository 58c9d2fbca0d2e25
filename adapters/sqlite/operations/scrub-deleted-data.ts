/** Erases the bytes of deleted rows, which otherwise remain in free pages and in the WAL. */
import type { SqliteConnection } from "../connection/connection.ts";

/** Rebuilds the file and truncates the WAL, retrying while other processes use the database. */
export async function scrubDeletedData(
  connection: SqliteConnection,
  retry: <T>(body: () => T) => Promise<Awaited<T>>,
): Promise<void> {
  await retry(() => connection.exec("VACUUM"));
  await retry(() => {
    if (!connection.truncateWal())
      throw Object.assign(new Error("database is locked"), { code: "SQLITE_BUSY", errcode: 5 });
  });
}
