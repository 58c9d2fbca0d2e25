/** Garbage collection for the long-term store. */

import { deleteIfUnchanged, sweepDocuments } from "../../run/store/document-scans-and-updates.ts";
import { type DocumentStore, itemPrefix, type StoredDocument } from "../../run/store/document-store-interface.ts";
import { deleteObsoleteSummaries } from "../../run/store/document-summaries.ts";
import { noProgress, type SweepProgress } from "../../run/store/sweeps/sweep-progress.ts";
import { decodeItemRecord, isExpired } from "./item-record.ts";

/**
 * Deletes the expired items of the long-term store, and resolves with their number. They are already unreadable, so
 * this only frees their space. A coordinator that serves the runs API does it every hour.
 */
export async function deleteExpiredItems(saver: DocumentStore, nowMs: number): Promise<number> {
  return await sweepItems(saver, nowMs, noProgress);
}

export async function sweepItems(saver: DocumentStore, nowMs: number, progress: SweepProgress): Promise<number> {
  let deleted = 0;
  const visit = async (document: StoredDocument) => {
    if (isExpired(decodeItemRecord(document), nowMs) && (await deleteIfUnchanged(saver, document))) deleted++;
  };
  await sweepDocuments(saver, itemPrefix, visit, progress);
  await deleteObsoleteSummaries(saver, progress);
  return deleted;
}
