/** Finds, writes and deletes documents according to their collections' policies. */

import { type CollectionName, type DocumentWrite, documentName } from "../../../run/store/collections.ts";
import {
  decodeIndexEntry,
  deleteIndexEntries,
  eachThreadLink,
  type IndexedVersion,
  storeOf,
  writeIndexedDocument,
  type ZonedDocuments,
} from "../../../run/store/document-index.ts";
import { deleteIfUnchanged, isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import type { DocumentStore, StoredDocument } from "../../../run/store/document-store-interface.ts";
import { deleteSummary, isSummarized } from "../../../run/store/document-summaries.ts";
import { writeThreadSummary } from "../../../run/store/thread-record.ts";
import { collectionPolicies } from "./collection-policies.ts";
import { type DocumentFacts, isOwnedPolicy, type OwnedPolicy } from "./collection-policy.ts";

export interface OwnedCollection extends OwnedPolicy {
  readonly prefix: `${CollectionName}/`;
}

/** Returns the collections that hold data of tenants and people, in the order of deletion. */
export function ownedCollections(): OwnedCollection[] {
  return Object.entries(collectionPolicies).flatMap(([name, policy]) =>
    isOwnedPolicy(policy) ? [{ ...policy, prefix: `${name as CollectionName}/` as const }] : [],
  );
}

/** Returns no facts for a corrupt document, so that it can still be replaced or deleted. */
export function factsOf(document: StoredDocument): DocumentFacts {
  try {
    return policyOf(document.key)?.describe(document) ?? {};
  } catch (thrown) {
    if (isUnreadable(thrown)) return {};
    throw thrown;
  }
}

export function indexedVersionOf(document: StoredDocument): IndexedVersion {
  const { key, version } = document;
  const { dueMs, threadId, scope, linkOrder } = factsOf(document);
  // Other documents are found by the ID of their thread or run, so they need no link.
  const hasLink = policyOf(key)?.owner === "tenant" || linkOrder !== undefined;
  return { key, version, dueMs, scope, linkOrder, threadId: hasLink ? threadId : undefined };
}

/** Replaces `previous`, updates the indexes and returns the stored document. Throws `Conflict`. */
export async function replaceDocument(
  store: ZonedDocuments,
  previous: StoredDocument | undefined,
  write: Omit<DocumentWrite, "expected">,
  nowMs: number,
): Promise<StoredDocument> {
  const change = { fields: indexedVersionOf(write), previous: previous && indexedVersionOf(previous), nowMs };
  const version = await writeIndexedDocument(store, { ...write, expected: previous?.version ?? null }, change);
  const stored = { key: write.key, version, value: write.value };
  if (write.index) await writeThreadSummary(store, stored, previous?.version ?? null);
  return stored;
}

/** Deletes a document with its index entries. Returns false if it has changed since it was read. */
export async function removeDocument(store: ZonedDocuments, document: StoredDocument): Promise<boolean> {
  if (!(await deleteIfUnchanged(store, document))) return false;
  await deleteIndexEntries(store, indexedVersionOf(document));
  if (isSummarized(storeOf<DocumentStore>(store, documentName(document.key)), document.key))
    await deleteSummary(store, document.key);
  return true;
}

/** Like `getDocument`, but gives a document that cannot be decrypted an empty value, so that it can be deleted. */
export async function findDocument(store: DocumentStore, key: string): Promise<StoredDocument | undefined> {
  try {
    return await store.getDocument(key);
  } catch (thrown) {
    if (!isUnreadable(thrown) || typeof thrown.details.version !== "string") throw thrown;
    return { key, version: thrown.details.version, value: new Uint8Array() };
  }
}

/** Returns the documents that name the thread, such as its schedules. */
export async function findLinkedDocuments(store: ZonedDocuments, threadId: string): Promise<StoredDocument[]> {
  const found = new Map<string, StoredDocument>();
  for await (const link of eachThreadLink(store, threadId)) {
    const document = await findDocument(store, decodeIndexEntry(link).key);
    if (document && factsOf(document).threadId === threadId) found.set(document.key, document);
  }
  return [...found.values()];
}

/** Whether the document will start a run on its thread. */
export function isPendingWork(document: StoredDocument): boolean {
  return factsOf(document).isPendingWork === true;
}

function policyOf(key: string): OwnedPolicy | undefined {
  const policy = collectionPolicies[key.slice(0, key.indexOf("/")) as CollectionName];
  return policy && isOwnedPolicy(policy) ? policy : undefined;
}
