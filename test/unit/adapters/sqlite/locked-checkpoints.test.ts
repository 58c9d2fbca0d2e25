import { statSync } from "node:fs";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { expect, onTestFinished, test, vi } from "vitest";
import { openOrCreate } from "../../../../adapters/sqlite/connection/connection.ts";
import { hasWalResetBug } from "../../../../adapters/sqlite/connection/locked-checkpoints.ts";
import { createProject } from "../../../support/project.ts";

const mebibyte = 1024 * 1024;

test("the WAL-reset bug is in the versions before each series' fix", () => {
  const affected = ["3.44.5", "3.45.9", "3.50.2", "3.50.6", "3.51.0", "3.51.2"];
  const fixed = ["3.44.6", "3.50.7", "3.51.3", "3.52.0", "3.53.1"];
  expect([...affected, ...fixed].filter(hasWalResetBug)).toEqual(affected);
});

test("on an affected version, no other connection can write during a checkpoint, and the WAL stays bounded", async () => {
  const path = join(createProject({}), "runs.db");
  const { prepare, exec } = DatabaseSync.prototype;
  using _version = vi.spyOn(DatabaseSync.prototype, "prepare").mockImplementation(function (this: DatabaseSync, sql) {
    return prepare.call(this, sql.replace("sqlite_version()", "'3.50.2'"));
  });
  const connection = await openOrCreate(path, "normal");
  onTestFinished(() => connection.close());
  connection.exec("PRAGMA journal_mode = WAL; CREATE TABLE blobs (value BLOB)");
  using other = new DatabaseSync(path);
  const writesDuringCheckpoints: unknown[] = [];
  using _checkpoints = vi.spyOn(DatabaseSync.prototype, "exec").mockImplementation(function (this: DatabaseSync, sql) {
    try {
      if (sql.includes("wal_checkpoint")) writesDuringCheckpoints.push(other.exec("INSERT INTO blobs VALUES (1)"));
    } catch (thrown) {
      writesDuringCheckpoints.push((thrown as Error).message);
    }
    exec.call(this, sql);
  });

  for (let count = 0; count < 7; count++) {
    connection.begin("IMMEDIATE");
    connection.sql("INSERT INTO blobs VALUES (zeroblob(?))").run(12 * mebibyte);
    connection.commit();
  }
  expect(connection.sql("PRAGMA wal_autocheckpoint").get()).toEqual({ wal_autocheckpoint: 0 });
  expect(writesDuringCheckpoints).toEqual(["database is locked", "database is locked"]);
  expect(statSync(`${path}-wal`).size).toBeLessThanOrEqual(32 * mebibyte);
  expect(connection.truncateWal()).toBe(true);
  expect(other.prepare("SELECT count(*) AS count FROM blobs").get()).toEqual({ count: 7 });
});
