/**
 * The documents in which coordinators publish their queue depth, so that one small query gives the cluster's total. A
 * dead coordinator's document remains until its runs are adopted.
 */

import type { DocumentKey } from "./collections.ts";
import { type DocumentStore, damagedDocument, maxDocumentsPerQuery, readDocument } from "./document-store-interface.ts";

const prefix = "queue/";

export interface QueueDepthReport {
  readonly key: string;
  readonly version: string;
  readonly coordinatorId: string;
  readonly waiting: number;
}

export function depthKey(coordinatorId: string): DocumentKey {
  return `${prefix}${coordinatorId}`;
}

export function depthValue(waiting: number): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ format: 1, waiting }));
}

/** Reads the published queue depth of every coordinator. */
export async function readQueueDepths(
  documents: Pick<DocumentStore, "listDocuments">,
): Promise<readonly QueueDepthReport[]> {
  const found = await documents.listDocuments({ prefix, limit: maxDocumentsPerQuery, strict: false });
  return found.map(({ key, version, value }) => {
    const { waiting } = readDocument({ key, value });
    if (typeof waiting !== "number") throw damagedDocument(key);
    return { key, version, coordinatorId: key.slice(prefix.length), waiting };
  });
}
