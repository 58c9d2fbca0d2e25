/**
 * Stops a write that is on its way to the store throughout the erasure of its writer. A write depends on the item's version, which
 * an erasure changes only if the item is the writer's already. For any other item:
 *
 * 1. The worker stores a reservation, which contains neither the owner nor the new value.
 * 2. The worker checks that its run still exists, and then replaces the reserved version.
 * 3. An erasure deletes the runs, revokes all reservations, and then deletes the items.
 *
 * Either the check fails, or the write conflicts, or the erasure finds the item. Other people's writes just reserve again.
 */

import type { Ids } from "../../ports.ts";
import { type DocumentKey, writeDocument } from "../../run/store/collections.ts";
import { retryOnConflict, sweepDocuments } from "../../run/store/document-scans-and-updates.ts";
import { type DocumentStore, itemPrefix, type StoredDocument } from "../../run/store/document-store-interface.ts";
import { decodeItemRecord, encodeItemRecord, type ItemRecord, isPlaceholder } from "./item-record.ts";

/** Stands for an item that does not exist yet. It has expired, so reads ignore it and the sweep deletes it. */
const placeholder: ItemRecord = {
  item: { namespace: [], key: "", value: {}, createdAtMs: 0, updatedAtMs: 0, expiresAtMs: 0 },
};

/** Returns the reserved version, which concurrent writers share. Throws `Conflict` if the item has changed. */
export async function reserveItem(
  store: DocumentStore,
  key: DocumentKey,
  document: StoredDocument | undefined,
  ids: Ids,
): Promise<string> {
  const record = document ? decodeItemRecord(document) : placeholder;
  if (document && record.isReserved) return document.version;
  const write = { key, version: ids.next(), expected: document?.version ?? null };
  await writeDocument(store, { ...write, value: encodeItemRecord({ ...record, isReserved: true }) });
  return write.version;
}

export function revokeReservation(store: DocumentStore, key: DocumentKey, ids: Ids): Promise<void> {
  return retryOnConflict(async () => {
    const document = await store.getDocument(key);
    if (!document) return;
    const { isReserved, ...record } = decodeItemRecord(document);
    if (!isReserved) return;
    if (isPlaceholder(record)) return await store.deleteDocument(key, document.version);
    await writeDocument(store, {
      key,
      version: ids.next(),
      expected: document.version,
      value: encodeItemRecord(record),
    });
  });
}

export function revokeAllReservations(store: DocumentStore, ids: Ids): Promise<void> {
  return sweepDocuments(store, itemPrefix, async (document) => {
    if (decodeItemRecord(document).isReserved) await revokeReservation(store, document.key as DocumentKey, ids);
  });
}
