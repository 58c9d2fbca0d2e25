/** A thread's metadata is a separate document, so changing it needs no claim and commits never touch it. */

import type { Ports } from "../../ports.ts";
import { hasTenantPrefix } from "../ids.ts";
import { namedTenant, type Owned } from "../owner.ts";
import { isObject } from "../request/field-validators.ts";
import type { JsonObject } from "../request/json-types.ts";
import { listTerms, metadataTerms, tenantTerm } from "../request/metadata.ts";
import { type DocumentWrite, documentName } from "./collections.ts";
import { repairIndexEntries, storeOf } from "./document-index.ts";
import { putIfAbsent, readVersionedDocument } from "./document-scans-and-updates.ts";
import { type DocumentStore, damagedDocument, type StoredDocument } from "./document-store-interface.ts";
import { type DocumentSummary, isSummarized, packTerms, writeSummary } from "./document-summaries.ts";

export const threadRecordPrefix = "thread/";
/** The metadata key that marks the thread of a stateless run, which is deleted after that run. */
export const temporaryKey = "__temporary__";
/** A temporary thread is kept this long, which leaves clients ample time to fetch a result from another replica. */
export const temporaryThreadIdleMs: number = 60 * 60 * 1000;
/** The metadata key that holds a `ThreadTtl`. */
export const ttlKey = "__ttl__";
export const maxTtlMs: number = 100 * 365 * 24 * 60 * 60 * 1000;
const format = 1;

/** What happens to a thread once it has been unused for `ttlMs`. */
export type ThreadTtl = {
  readonly strategy: "delete" | "keep_latest";
  readonly ttlMs: number;
  /** Set once `keep_latest` has been applied, until the thread's next run. */
  readonly isPruned?: boolean;
};

export function ttlOf(metadata: JsonObject): ThreadTtl | undefined {
  const ttl = metadata[ttlKey];
  const isValid =
    isObject(ttl) && Number.isInteger(ttl.ttlMs) && Number(ttl.ttlMs) > 0 && Number(ttl.ttlMs) <= maxTtlMs;
  return isValid ? (ttl as ThreadTtl) : undefined;
}

/** Returns the TTL that has yet to be applied, which a temporary thread always has. */
export function pendingTtlOf(metadata: JsonObject): ThreadTtl | undefined {
  if (metadata[temporaryKey] === true) return { strategy: "delete", ttlMs: temporaryThreadIdleMs };
  const ttl = ttlOf(metadata);
  return ttl?.isPruned ? undefined : ttl;
}

/** The owner is the thread's creator. */
export interface ThreadRecord extends Owned {
  readonly metadata: JsonObject;
  readonly createdAtMs: number;
  readonly updatedAtMs: number;
}

/** Returns when the thread's pending TTL ends, in Unix milliseconds. */
export function expiryMsOf({ metadata, updatedAtMs }: ThreadRecord): number | undefined {
  const ttl = pendingTtlOf(metadata);
  return ttl && updatedAtMs + ttl.ttlMs;
}

export function encodeThreadRecord(
  threadId: string,
  record: ThreadRecord,
): Omit<DocumentWrite, "version" | "expected"> {
  return {
    key: `${threadRecordPrefix}${threadId}`,
    value: new TextEncoder().encode(JSON.stringify({ ...record, format })),
    index: { createdAtMs: record.createdAtMs, updatedAtMs: record.updatedAtMs, terms: threadTerms(threadId, record) },
  };
}

export function summarizeThreadRecord(document: StoredDocument): DocumentSummary {
  return { terms: packTerms(threadTerms(documentName(document.key), decodeThreadRecord(document))) };
}

/** Call this after writing a record over the version `previous`. */
export async function writeThreadSummary(
  store: DocumentStore,
  record: StoredDocument,
  previous: string | null,
): Promise<void> {
  if (isSummarized(storeOf(store, documentName(record.key)), record.key))
    await writeSummary(store, record, summarizeThreadRecord(record), previous);
}

/** The tenant's term finds a thread that has neither the tenant's prefix nor a run yet. */
export function threadTerms(threadId: string, { metadata, ...owner }: ThreadRecord): string[] {
  const lists = Object.entries(metadata).flatMap(([key, value]) => (Array.isArray(value) ? listTerms(key, value) : []));
  const tenant = namedTenant(owner);
  const ofTenant = tenant === undefined || hasTenantPrefix(threadId, tenant) ? [] : [tenantTerm(tenant)];
  return [...metadataTerms(metadata), ...lists, ...ofTenant];
}

/** Throws `DataLoss` if the document is corrupt. */
export function decodeThreadRecord(document: StoredDocument): ThreadRecord {
  const fields = readVersionedDocument(document, format);
  if (!isObject(fields.metadata) || typeof fields.createdAtMs !== "number") throw damagedDocument(document.key);
  return fields as unknown as ThreadRecord;
}

export async function loadThreadRecord(store: DocumentStore, threadId: string): Promise<ThreadRecord | undefined> {
  const document = await store.getDocument(threadRecordPrefix + threadId);
  return document && decodeThreadRecord(document);
}

/**
 * Gives a copy of a thread the record of its source, unless it has its own. A copy is never temporary. Its TTL starts again, because
 * an import of an old export would otherwise expire at once.
 */
export async function inheritThreadRecord(
  store: DocumentStore,
  threadId: string,
  source: ThreadRecord,
  { version, nowMs }: { version: string; nowMs: number },
): Promise<void> {
  const { [temporaryKey]: _temporary, ...metadata } = source.metadata;
  const hasTtl = pendingTtlOf(metadata) !== undefined;
  await createThreadRecord(store, threadId, { ...source, metadata, ...(hasTtl && { updatedAtMs: nowMs }) }, version);
  // The record is read back, so that a repeated call indexes the one that an interrupted call has stored.
  const stored = hasTtl && (await store.getDocument(threadRecordPrefix + threadId));
  if (stored) await repairIndexEntries(store, { ...stored, dueMs: expiryMsOf(decodeThreadRecord(stored)) }, nowMs);
}

/** Returns false, and changes nothing, if the thread has a record. */
export async function createThreadRecord(
  store: DocumentStore,
  threadId: string,
  record: ThreadRecord,
  version: string,
): Promise<boolean> {
  const write = { ...encodeThreadRecord(threadId, record), version };
  const isCreated = await putIfAbsent(store, write);
  if (isCreated) await writeThreadSummary(store, write, null);
  return isCreated;
}

/** Call this once the fork has its residency rule, which also covers the metadata. */
export async function forkThreadRecord(
  store: DocumentStore,
  sourceId: string,
  forkId: string,
  ports: Ports,
): Promise<void> {
  const source = await loadThreadRecord(store, sourceId);
  if (!source) return;
  const nowMs = ports.clock.wallMs();
  const record = { ...source, createdAtMs: nowMs, updatedAtMs: nowMs };
  await inheritThreadRecord(store, forkId, record, { version: ports.ids.next(), nowMs });
}
