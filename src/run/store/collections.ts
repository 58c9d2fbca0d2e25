/**
 * The collections of the document store. Every internal write goes through `writeDocument`, which accepts only these
 * names, and `src/records/collection-policies.ts` does not compile until each name has a policy.
 */
import type { DocumentPut, DocumentStore } from "./document-store-interface.ts";

export type CollectionName =
  | "due"
  | "erasure"
  | "evidence"
  | "graph"
  | "heldwebhook"
  | "item"
  | "limit"
  | "link"
  | "peers"
  | "queue"
  | "residency"
  | "schedule"
  | "signal"
  | "thread"
  | "timer"
  | "webhook";

export type DocumentKey = `${CollectionName}/${string}`;

export interface DocumentWrite extends DocumentPut {
  readonly key: DocumentKey;
}

export function writeDocument(store: Pick<DocumentStore, "putDocument">, write: DocumentWrite): Promise<void> {
  return store.putDocument(write);
}

/** Returns a key without its collection. */
export function documentName(key: string): string {
  return key.slice(key.indexOf("/") + 1);
}

/** Whether a document is only created and deleted, never replaced. A store needs no tombstone for it. */
export function isWriteOnce(key: string): boolean {
  return /^(?:due|link|timer)\//.test(key);
}
