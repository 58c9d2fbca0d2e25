/**
 * The documents that say when each sweep is due and where it stopped. The version holds the due time, so that a process can read
 * that without the writer's encryption key. The value holds the position, which may name a thread, run or memory.
 */

import type { Ids } from "../../../ports.ts";
import { type DocumentKey, writeDocument } from "../collections.ts";
import {
  eachDocument,
  readDocumentVersion,
  readVersionedDocument,
  retryOnConflict,
} from "../document-scans-and-updates.ts";
import type { DocumentStore } from "../document-store-interface.ts";

export interface SweepPosition {
  readonly scan: string;
  readonly after: string;
}

interface SweepSchedule {
  /** NaN if none is stored. */
  readonly dueMs: number;
  /** How many early sweeps in a row have stored no new position. */
  readonly attempts: number;
}

const prefix = "sweep/";
const format = 1;

export function parseSweepVersion(version: string | undefined): SweepSchedule {
  const [dueMs = Number.NaN, attempts = 0] = version?.split("_", 2).map(Number) ?? [];
  return { dueMs, attempts };
}

export async function readSweepPosition(store: DocumentStore, key: DocumentKey): Promise<SweepPosition | undefined> {
  const document = await store.getDocument(key);
  return document && (readVersionedDocument(document, format).position as SweepPosition | undefined);
}

/** Returns the new version. Throws `Conflict` if the stored version is not `expected`. */
export async function writeSweepDocument(
  store: DocumentStore,
  ids: Ids,
  { key, expected }: { readonly key: DocumentKey; readonly expected: string | undefined },
  { dueMs, attempts, position }: SweepSchedule & { readonly position?: SweepPosition | undefined },
): Promise<string> {
  const version = `${dueMs}_${attempts}_${ids.next()}`;
  const value = new TextEncoder().encode(JSON.stringify({ format, position }));
  await writeDocument(store, { key, version, value, expected: expected ?? null });
  return version;
}

/**
 * Removes every position from one zone's store and keeps the due times. Call it after deleting the erased records.
 *
 * A document without a position is rewritten too: a running sweep may have read an erased ID already, and the new version makes its
 * later writes of a position fail.
 */
export async function eraseSweepPositions(store: DocumentStore, ids: Ids): Promise<void> {
  for await (const document of eachDocument(store, prefix, { omitValues: true })) {
    const key = document.key as DocumentKey;
    await retryOnConflict(async () => {
      const expected = await readDocumentVersion(store, key);
      await writeSweepDocument(store, ids, { key, expected }, parseSweepVersion(expected));
    });
  }
}
