/**
 * Indexes documents by due time (`due/`) and by thread (`link/`), so that no job has to scan a collection.
 *
 * No store updates two documents atomically. An entry is therefore written before its document and deleted after it, and
 * readers check the document. Each entry belongs to one version of the document, so concurrent writers never share one.
 */

import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { zoned, zoneOf } from "../ids.ts";
import { isObject } from "../request/field-validators.ts";
import { hashJson } from "../request/metadata.ts";
import type { ResidencyRule } from "../run-record.ts";
import { type DocumentKey, type DocumentWrite, documentName, writeDocument } from "./collections.ts";
import {
  deleteIfUnchanged,
  eachDocument,
  readDocumentVersion,
  readVersionedDocument,
  retryOnConflict,
  sweepDocuments,
} from "./document-scans-and-updates.ts";
import { type DocumentStore, damagedDocument, type StoredDocument } from "./document-store-interface.ts";
import { deleteObsoleteSummaries } from "./document-summaries.ts";
import { sortableTime } from "./timer-documents.ts";

/** What decides who may read a document that holds a future run's input. Its entries repeat this, so it is known beforehand. */
export interface ReadScope {
  readonly graph: string;
  readonly version?: string | undefined;
  readonly threadId?: string | undefined;
  readonly residency?: ResidencyRule | undefined;
}

export interface IndexFields {
  readonly scope?: ReadScope | undefined;
  /** When the document needs attention, in Unix milliseconds. */
  readonly dueMs?: number | undefined;
  /** The thread that it is deleted with. */
  readonly threadId?: string | undefined;
  /** Starts the key of its link, so that a thread's documents can be listed in order. It must not start with a hex digit. */
  readonly linkOrder?: string | undefined;
}

export interface IndexedVersion extends IndexFields, Pick<StoredDocument, "key" | "version"> {}

export interface IndexEntry extends Pick<StoredDocument, "key" | "version"> {
  readonly writtenAtMs: number;
  /** Only the entries of schedules have one. */
  readonly scope?: ReadScope | undefined;
}

/** Entries have no zone prefix. They go straight to the store of their document's zone. */
export interface ZonedDocuments extends DocumentStore {
  readonly zones?: ReadonlyMap<string, DocumentStore> | undefined;
}

const duePrefix = "due/";
export const linkPrefix = "link/";
const format = 1;
const hashDigits = 32;
/** Ends the versions that were written with their entries. */
export const indexedSuffix = ".i";
/** Far longer than a write takes. A younger entry may belong to a document that is still being written. */
export const writeGraceMs = 30_000;

/** Writes a document with its entries, deletes those of `previous`, and returns the stored version. Throws `Conflict`. */
export async function writeIndexedDocument(
  store: ZonedDocuments,
  write: DocumentWrite,
  { fields, previous, nowMs }: { fields: IndexFields; previous: IndexFields | undefined; nowMs: number },
): Promise<string> {
  const { key, expected } = write;
  const isIndexed = fields.dueMs !== undefined || fields.threadId !== undefined;
  const next = { ...fields, key, version: isIndexed ? write.version + indexedSuffix : write.version };
  await Promise.all(entryKeys(next).map((entryKey) => writeEntry(store, entryKey, next, nowMs)));
  try {
    await writeDocument(store, { ...write, version: next.version });
  } catch (thrown) {
    // After any other error, the write may still be applied.
    if (AgentmaticError.is(thrown, "Conflict", "InvalidArgument")) await deleteIndexEntries(store, next);
    throw thrown;
  }
  if (expected !== null) await deleteIndexEntries(store, { ...previous, key, version: expected });
  return next.version;
}

/** Changes the JSON value of an indexed document. `change` returns undefined to leave the document as it is, and null to delete it. */
export function updateIndexedValue<Value>(
  store: ZonedDocuments,
  key: DocumentKey,
  { clock, ids }: Pick<Ports, "clock" | "ids">,
  fieldsOf: (value: Value) => IndexFields,
  change: (stored: Value | undefined) => Value | null | undefined,
): Promise<void> {
  return retryOnConflict(async () => {
    const document = await store.getDocument(key);
    const stored = document && (readVersionedDocument(document, format).value as Value | undefined);
    const next = change(stored);
    if (next === undefined) return;
    const previous = stored && fieldsOf(stored);
    if (next !== null) {
      const value = new TextEncoder().encode(JSON.stringify({ format, value: next }));
      const write = { key, value, version: ids.next(), expected: document?.version ?? null };
      await writeIndexedDocument(store, write, { fields: fieldsOf(next), previous, nowMs: clock.wallMs() });
    } else if (document) {
      if (!(await deleteIfUnchanged(store, document))) throw new AgentmaticError("Conflict", `${key} has changed.`);
      await deleteIndexEntries(store, { ...previous, key, version: document.version });
    }
  });
}

/** Adds the entries of a version that was written without them, or whose entries were discarded while its writer was stalled. */
export async function repairIndexEntries(store: ZonedDocuments, target: IndexedVersion, nowMs: number): Promise<void> {
  const isOverdue = target.dueMs !== undefined && target.dueMs < nowMs - writeGraceMs;
  if (target.version.endsWith(indexedSuffix) && !isOverdue) return;
  const zoneStore = storeOf(store, documentName(target.key));
  for (const entryKey of entryKeys(target)) {
    if ((await readDocumentVersion(zoneStore, entryKey)) === undefined) await writeEntry(store, entryKey, target, 0);
  }
}

/** Call this after the version was replaced or deleted. */
export async function deleteIndexEntries(store: ZonedDocuments, target: IndexedVersion): Promise<void> {
  const zoneStore = storeOf(store, documentName(target.key));
  await Promise.all(entryKeys(target).map((entryKey) => zoneStore.deleteDocument(entryKey, target.version)));
}

/** Deletes the entries that crashes have left behind. Those of `deletedKeys` get no grace period. */
export async function deleteObsoleteEntries(
  store: ZonedDocuments,
  deletedKeys: ReadonlySet<string>,
  nowMs: number,
): Promise<void> {
  for (const zoneStore of zoneStores(store)) {
    const visit = async (entry: StoredDocument) => {
      const { key, version, writtenAtMs } = decodeIndexEntry(entry);
      const isSettled = deletedKeys.has(key) || writtenAtMs < nowMs - writeGraceMs;
      if (isSettled && (await readDocumentVersion(zoneStore, key)) !== version)
        await zoneStore.deleteDocument(entry.key, version);
    };
    for (const prefix of [duePrefix, linkPrefix]) await sweepDocuments(zoneStore, prefix, visit);
    await deleteObsoleteSummaries(zoneStore);
  }
}

/** Yields the entries that link documents to a thread. A document may have changed or gone since. */
export function eachThreadLink(
  store: ZonedDocuments,
  threadId: string,
  orderPrefix = "",
): AsyncGenerator<StoredDocument, void> {
  return eachDocument(storeOf(store, threadId), linkKeyPrefix(threadId) + orderPrefix, { strict: false });
}

/** Throws `DataLoss` if the entry is corrupt. */
export function decodeIndexEntry(entry: StoredDocument): IndexEntry {
  const { key, writtenAtMs, scope } = readVersionedDocument(entry, format);
  if (typeof key !== "string" || typeof writtenAtMs !== "number") throw damagedDocument(entry.key);
  return { key, version: entry.version, writtenAtMs, ...(isObject(scope) && { scope: scope as unknown as ReadScope }) };
}

/** Each collection has its own key range, because not every process handles every collection. */
export function dueKeyPrefix(documentKey: string): DocumentKey {
  return `${duePrefix}${documentKey.slice(0, documentKey.indexOf("/"))}/`;
}

/** Starts the keys of a collection that has many documents for each thread. A thread ID could fill a key by itself. */
export function threadKeyPrefix(collectionPrefix: DocumentKey, threadId: string): DocumentKey {
  return `${collectionPrefix}${zoned(zoneOf(threadId), hashJson(threadId, hashDigits))}/`;
}

/** Returns the store that holds a thread or run. */
export function storeOf<Store>(store: Store & Zoned<Store>, id: string): Store {
  return store.zones?.get(zoneOf(id)) ?? store;
}

/** Returns the store of each zone, or the only store. */
export function zoneStores<Store>(store: Store & Zoned<Store>): Store[] {
  return store.zones ? [...store.zones.values()] : [store];
}

type Zoned<Store> = { readonly zones?: ReadonlyMap<string, Store> | undefined };

function entryKeys({ key, version, dueMs, threadId, linkOrder = "" }: IndexedVersion): DocumentKey[] {
  const id = () => hashJson([key, version], hashDigits);
  const keys: DocumentKey[] = [];
  if (threadId !== undefined) keys.push(`${linkKeyPrefix(threadId)}${linkOrder}${id()}`);
  if (dueMs !== undefined) keys.push(`${dueKeyPrefix(key)}${sortableTime(Math.max(0, Math.ceil(dueMs)))}.${id()}`);
  return keys;
}

function linkKeyPrefix(threadId: string): DocumentKey {
  return `${linkPrefix}${hashJson(threadId, hashDigits)}/`;
}

function writeEntry(
  store: ZonedDocuments,
  entryKey: DocumentKey,
  { key, version, scope }: IndexedVersion,
  writtenAtMs: number,
): Promise<void> {
  const value = new TextEncoder().encode(JSON.stringify({ format, key, writtenAtMs, scope }));
  return writeDocument(storeOf(store, documentName(key)), { key: entryKey, version, expected: null, value });
}
