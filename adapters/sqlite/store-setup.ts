/** Sets up the database and verifies its identity: ID, zone, region and format. */

import type { StoreIdentity } from "../../src/checkpoint/saver.ts";
import { checkStoredRegion } from "../../src/checkpoint/validate-store-region.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { checkId, checkZone } from "../../src/run/ids.ts";
import type { SqliteConnection, SqliteSession } from "./connection/connection.ts";
import { dropFormatGuards, format, metaTable, migrations } from "./sql/migrations.ts";
import { searchSchema } from "./sql/search.ts";

interface ExpectedIdentity {
  readonly zone?: string;
  readonly region?: string;
}

type Retry = <T>(body: () => T) => Promise<Awaited<T>>;

/** Throws `FailedPrecondition` if the file is not set up or has a different format. */
export function readIdentity(session: SqliteSession, path: string): StoreIdentity {
  const meta = readMeta(session);
  if (!meta)
    throw new AgentmaticError("FailedPrecondition", `SQLite ${path}: is not set up; run setup() on the saver`, {
      details: { reason: "not-set-up" },
    });
  const stored = Number(meta.get("format"));
  if (stored < format) {
    throw new AgentmaticError(
      "FailedPrecondition",
      `SQLite ${path}: has the old format ${stored}; run setup() on the saver`,
      { details: { reason: "older-format", format: stored } },
    );
  }
  checkFormat(path, stored);
  return { id: meta.get("id") ?? "", zone: meta.get("zone") ?? "", region: meta.get("region") ?? "", format };
}

/** Throws `FailedPrecondition` if a newer version has migrated the file since it was opened. */
export function checkStoredFormat(session: SqliteSession, path: string): void {
  const row = session.sql<{ value: string | null }>(otherFormat).get();
  if (row) checkFormat(path, Number(row.value ?? undefined));
}

/**
 * Returns no row if the format matches. This runs in every transaction, and building a result row costs more than the
 * lookup.
 */
const otherFormat = `
  SELECT value FROM (SELECT (SELECT value FROM agentmatic_meta WHERE name = 'format') AS value) WHERE value IS NOT '${format}'`;

/** Throws `FailedPrecondition` if the configured zone or region differs from the stored one. */
export function checkIdentity(path: string, stored: StoreIdentity, wanted: ExpectedIdentity): void {
  if (wanted.zone !== undefined && wanted.zone !== stored.zone) {
    throw new AgentmaticError(
      "FailedPrecondition",
      `zone: this process is configured with "${wanted.zone}", but the store ${path} was set up with "${stored.zone}"`,
      { details: { field: "zone", given: wanted.zone, stored: stored.zone } },
    );
  }
  checkStoredRegion(`SQLite ${path}`, stored.region, wanted.region);
}

/** Sets the region of a store that has none. Throws `FailedPrecondition` if it has another one. */
export function setMissingRegion(session: SqliteSession, path: string, region: string): void {
  if (readIdentity(session, path).region === "")
    session.sql("UPDATE agentmatic_meta SET value = ? WHERE name = 'region' AND value = ''").run(region);
  checkStoredRegion(`SQLite ${path}`, readIdentity(session, path).region, region);
}

/** Creates or migrates the tables. It is safe to call from many processes at once. */
export async function createOrMigrate(
  connection: SqliteConnection,
  retry: Retry,
  { path, id, zone, region }: ExpectedIdentity & { readonly path: string; readonly id: string },
): Promise<void> {
  // IDs are sorted by bytes, which matches code-point order only in UTF-8.
  const text = await retry(() => connection.sql<{ encoding: string }>("PRAGMA encoding").get());
  if (text?.encoding !== "UTF-8") {
    throw new AgentmaticError(
      "FailedPrecondition",
      `SQLite ${path}: its encoding is ${text?.encoding}; it must be UTF-8`,
    );
  }
  // This affects only new files. Typical 1 KB rows would leave a third of a 4 KiB page empty.
  await retry(() => connection.sql("PRAGMA page_size = 8192").run());
  const mode = await retry(() => connection.sql<{ journal_mode: string }>("PRAGMA journal_mode = WAL").get());
  if (mode?.journal_mode !== "wal") {
    throw new AgentmaticError(
      "FailedPrecondition",
      `SQLite ${path}: could not enable WAL mode. Use a writable directory on a local file system.`,
    );
  }
  await retry(() => {
    connection.begin("IMMEDIATE");
    try {
      migrate(connection, path, { format: String(format), id, zone: zone ?? "", region: region?.trim() ?? "" });
      connection.exec(searchSchema);
      connection.commit();
    } finally {
      connection.rollback();
    }
  });
}

function migrate(connection: SqliteConnection, path: string, fresh: Readonly<Record<string, string>>): void {
  const meta = readMeta(connection);
  const from = meta ? Number(meta.get("format")) : 0;
  checkFormat(path, from);
  if (from === format) return;
  connection.exec(metaTable);
  for (const step of migrations.slice(from)) connection.exec(step);
  if (from === 0) connection.exec(dropFormatGuards);
  const write = "INSERT INTO agentmatic_meta (name, value) VALUES (?, ?) ON CONFLICT (name) DO UPDATE SET value = ?";
  if (from > 0) connection.sql(write).run("format", String(format), String(format));
  else for (const [name, value] of Object.entries(fresh)) connection.sql(write).run(name, value, value);
}

function checkFormat(path: string, stored: number): void {
  if (!Number.isInteger(stored) || stored < 0) {
    throw new AgentmaticError("DataLoss", `SQLite ${path}: the format number in agentmatic_meta is corrupt.`);
  }
  if (stored > format) {
    throw new AgentmaticError(
      "FailedPrecondition",
      `SQLite ${path}: has format ${stored}, but this version supports up to ${format}. Upgrade to a newer version of agentmatic.`,
      { details: { reason: "newer-format", format: stored } },
    );
  }
}

function readMeta(session: SqliteSession): Map<string, string> | undefined {
  const table = session.sql(`SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = 'agentmatic_meta'`).get();
  if (!table) return undefined;
  const rows = session.sql<{ name: string; value: string }>(`SELECT name, value FROM agentmatic_meta`).all();
  return new Map(rows.map(({ name, value }) => [name, value]));
}

/** Throws `InvalidArgument` for a malformed ID, or `ResidencyViolation` for an ID from another zone. */
export function checkIds(zone: string, ...ids: string[]): void {
  for (const id of ids) {
    checkId("id", id);
    checkZone(zone, id, id);
  }
}
