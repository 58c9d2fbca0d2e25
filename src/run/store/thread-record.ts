/** A thread's metadata is a separate document, so changing it needs no claim and commits never touch it. */
import type { JsonObject } from "../request/json.ts";
import { metadataTerms } from "../request/metadata.ts";
import { isObject } from "../request/validation.ts";
import { deleteByKey, readVersionedDocument } from "./document-operations.ts";
import { type DocumentPut, type DocumentStore, damagedDocument, type StoredDocument } from "./document-store.ts";

export const threadRecordPrefix = "thread/";
const format = 1;

export interface ThreadRecord {
  readonly metadata: JsonObject;
  readonly createdAtMs: number;
  readonly updatedAtMs: number;
  /** Who created the thread, for erasure. */
  readonly caller?: string | undefined;
}

export function encodeThreadRecord(threadId: string, record: ThreadRecord): Omit<DocumentPut, "version" | "expected"> {
  return {
    key: threadRecordPrefix + threadId,
    value: new TextEncoder().encode(JSON.stringify({ ...record, format })),
    index: { createdAtMs: record.createdAtMs, terms: metadataTerms(record.metadata) },
  };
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

export function deleteThreadRecord(store: DocumentStore, threadId: string): Promise<void> {
  return deleteByKey(store, threadRecordPrefix + threadId);
}
