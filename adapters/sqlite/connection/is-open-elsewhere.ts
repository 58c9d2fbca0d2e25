import { existsSync } from "node:fs";
import { openDatabase } from "./driver.ts";
import { isBusy } from "./errors.ts";

/** In WAL mode, every connection holds a shared lock on the file until it closes (https://www.sqlite.org/walformat.html). */
export async function isOpenElsewhere(path: string): Promise<boolean> {
  if (!existsSync(path)) return false;
  const db = await openDatabase(path);
  try {
    db.exec("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE; COMMIT");
    return false;
  } catch (thrown) {
    if (isBusy(thrown)) return true;
    throw thrown;
  } finally {
    db.close();
  }
}
