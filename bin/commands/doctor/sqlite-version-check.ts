/** Warns about SQLite's WAL-reset bug: https://sqlite.org/wal.html#walresetbug */
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { type Check, warning } from "./setup-checks.ts";

/** The first patch release with the fix, in the older series that received it. Every series after 3.51 has it. */
const firstFixedPatch: Readonly<Record<number, number>> = { 44: 6, 50: 7, 51: 3 };

export async function checkSqliteVersion({ kind }: Saver): Promise<Check[]> {
  if (kind !== "sqlite") return [];
  const { openDatabase } = await import("../../../adapters/sqlite/connection/driver.ts");
  const database = await openDatabase(":memory:");
  const { version } = database.prepare<{ version: string }>("SELECT sqlite_version() AS version").get()!;
  database.close();
  if (!hasWalResetBug(version)) return [];
  const problem = `This runtime has SQLite ${version}, which can in rare cases corrupt a file that several processes write.`;
  return [warning("store", `${problem} Use a runtime with SQLite 3.51.3 or later, or only one process.`)];
}

export function hasWalResetBug(version: string): boolean {
  const [, minor = 0, patch = 0] = version.split(".").map(Number);
  return minor <= 51 && patch < (firstFixedPatch[minor] ?? Number.POSITIVE_INFINITY);
}
