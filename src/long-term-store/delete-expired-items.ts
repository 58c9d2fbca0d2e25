/** Garbage collection for the long-term store. */
import { deleteIfUnchanged, sweepDocuments } from "../run/store/document-scans-and-updates.ts";
import { type DocumentStore, itemPrefix } from "../run/store/document-store-interface.ts";
import { decodeItemRecord, isExpired } from "./item-record.ts";

/**
 * Deletes the expired items of the long-term store, and resolves with their number. They are already unreadable, so
 * this only frees their space. A coordinator that serves the runs API does it every hour.
 */
export async function deleteExpiredItems(saver: DocumentStore, nowMs: number): Promise<number> {
  let deleted = 0;
  await sweepDocuments(saver, itemPrefix, async (document) => {
    if (isExpired(decodeItemRecord(document), nowMs) && (await deleteIfUnchanged(saver, document))) deleted++;
  });
  return deleted;
}
