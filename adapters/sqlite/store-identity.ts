/** Reads and verifies the store's identity: its ID, zone, region and format. */

import { AgentmaticError } from "../../src/errors.ts";
import type { StoreIdentity } from "../../src/storage/checkpoint/saver.ts";
import { checkFormat, olderFormatError, storeFormat } from "../../src/storage/checkpoint/store-format.ts";
import { checkStoredRegion } from "../../src/storage/checkpoint/store-identity-region.ts";
import type { SqliteSession } from "./connection/connection.ts";
import { releasedFormat } from "./sql/migrations.ts";

export interface ExpectedIdentity {
  readonly zone?: string;
  readonly region?: string;
}

/** Throws `FailedPrecondition` if the file is not set up, or its format is newer or before `oldestFormat`. */
export function readIdentity(session: SqliteSession, path: string, oldestFormat: number = storeFormat): StoreIdentity {
  const meta = readMeta(session);
  if (!meta)
    throw new AgentmaticError("FailedPrecondition", `SQLite ${path}: is not set up; run setup() on the saver`, {
      details: { reason: "not-set-up" },
    });
  const format = parseFormat(path, meta.get("format"));
  if (format < oldestFormat) {
    const { code, message, details } = olderFormatError(`SQLite ${path}`, format);
    const text = `${message} Calling setup() on the saver also migrates a file that no other process has open.`;
    throw new AgentmaticError(code, text, { details });
  }
  return {
    id: meta.get("id") ?? "",
    zone: meta.get("zone") ?? "",
    region: meta.get("region") ?? "",
    format: storeFormat,
  };
}

/** Returns undefined if the file is not set up. Throws `FailedPrecondition` for a format that this release cannot migrate. */
export function readFormat(session: SqliteSession, path: string): number | undefined {
  const meta = readMeta(session);
  return meta && parseFormat(path, meta.get("format"));
}

/** Throws `FailedPrecondition` if a newer version has migrated the file since it was opened. */
export function checkStoredFormat(session: SqliteSession, path: string): void {
  const row = session.sql<{ value: string | null }>(selectFormatMismatch).get();
  if (row) parseFormat(path, row.value ?? undefined);
}

/**
 * Returns no row if the format matches. This runs in every transaction, and building a result row costs more than the
 * lookup.
 */
const selectFormatMismatch = `
  SELECT value FROM (SELECT (SELECT value FROM agentmatic_meta WHERE name = 'format') AS value) WHERE value IS NOT '${storeFormat}'`;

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

function parseFormat(path: string, text: string | undefined): number {
  const stored = Number(text);
  if (!Number.isInteger(stored) || stored < 0)
    throw new AgentmaticError("DataLoss", `SQLite ${path}: the format number in agentmatic_meta is corrupt.`);
  checkFormat(`SQLite ${path}`, stored, releasedFormat);
  return stored;
}

function readMeta(session: SqliteSession): Map<string, string> | undefined {
  const table = session.sql(`SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = 'agentmatic_meta'`).get();
  if (!table) return undefined;
  const rows = session.sql<{ name: string; value: string }>(`SELECT name, value FROM agentmatic_meta`).all();
  return new Map(rows.map(({ name, value }) => [name, value]));
}
