/** Migrates an earlier release's file during `setup()`, if no other process has it open. */

import { renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import type { Plan } from "../../src/engine/graph/execution-plan.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { type Ports, sleep } from "../../src/ports.ts";
import { checkMayMigrate } from "../../src/run/preview.ts";
import type { Saver, SetupOptions } from "../../src/storage/checkpoint/saver.ts";
import {
  migrateCommand,
  migratingFormat,
  olderFormatError,
  storeFormat,
} from "../../src/storage/checkpoint/store-format.ts";
import { migrateStore } from "../../src/upgrade/migrate-store.ts";
import { withJitter } from "../../src/util/backoff.ts";
import { retryWhileBusy } from "./connection/busy-retry.ts";
import { type Database, openDatabase } from "./connection/driver.ts";
import { isOpenElsewhere } from "./connection/is-open-elsewhere.ts";
import { backupPathOf } from "./store-setup.ts";

export interface OlderFile extends SetupOptions {
  readonly path: string;
  readonly ports: Ports;
  readonly readFormat: () => Promise<number | undefined>;
  /** Opens another saver on the file, so that the application's own saver keeps refusing it until the migration has finished. */
  readonly openSaver: () => Saver;
}

/** Other processes that are starting open the file for a moment to read its format, so one look is not enough. */
const inUseChecks = 20;
const inUseCheckIntervalMs = 150;

/** Throws `FailedPrecondition`, which names the command, if the file is in use or the migration lacks something. */
export async function migrateAtStart(file: OlderFile): Promise<void> {
  const { path, ports } = file;
  checkMayMigrate(`SQLite ${path}`);
  const lockPath = `${path}.migration-lock`;
  const lock = await openDatabase(lockPath);
  try {
    await acquire(lock, file);
    const format = await file.readFormat();
    if (format !== undefined && format < storeFormat) {
      if (await staysOpenElsewhere(file)) throw olderFormatError(`SQLite ${path}`, format);
      ports.logger.log("info", "Migrating the SQLite file of an earlier release", { path });
      await migrate(file);
    }
  } finally {
    lock.close();
  }
  // The lock protects nothing once the file is current. Until then it stays, because another process may be waiting for it.
  rmSync(lockPath, { force: true });
}

/** Processes that start together take turns. The operating system releases the lock if its holder is killed. */
async function acquire(lock: Database, { path, ports, readFormat }: OlderFile): Promise<void> {
  try {
    await retryWhileBusy(ports, path, Number.POSITIVE_INFINITY, () =>
      lock.exec("PRAGMA busy_timeout = 0; PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE"),
    );
  } catch (thrown) {
    // A lock file that its last holder has deleted gives an I/O error.
    if ((await readFormat()) !== storeFormat) throw thrown;
  }
}

async function staysOpenElsewhere({ path, ports }: OlderFile): Promise<boolean> {
  for (let checks = 0; checks < inUseChecks; checks++) {
    if (!(await isOpenElsewhere(path))) return false;
    await sleep(ports.timers, withJitter(inUseCheckIntervalMs, ports.random));
  }
  return true;
}

async function migrate({ path, ports, openSaver, wrap = (saver) => saver, graphs = [] }: OlderFile): Promise<void> {
  const saver = wrap(openSaver());
  const context = { saver, ports, graphs: new Map((graphs as readonly Plan[]).map((plan) => [plan.name, plan])) };
  // A migration that was interrupted has made its copy already.
  const beforeWrite = async (format: number) => (format < migratingFormat ? await backUp(path) : undefined);
  try {
    await migrateStore(context, { isExclusive: true, beforeWrite });
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "FailedPrecondition", "DataLoss")) throw thrown;
    const text = `SQLite ${path} could not be migrated at start-up: ${thrown.message} You can also migrate it with ${migrateCommand}.`;
    throw new AgentmaticError(thrown.code, text, { details: thrown.details, cause: thrown });
  } finally {
    await saver.close();
  }
}

/** The copy gets its name only when it is complete, and is no more readable than the file. */
async function backUp(path: string): Promise<void> {
  const partial = `${backupPathOf(path)}.partial`;
  rmSync(partial, { force: true });
  writeFileSync(partial, "", { mode: statSync(path).mode });
  const db = await openDatabase(path);
  try {
    db.prepare("VACUUM INTO ?").run(partial);
    renameSync(partial, backupPathOf(path));
  } finally {
    db.close();
    rmSync(partial, { force: true });
  }
}
