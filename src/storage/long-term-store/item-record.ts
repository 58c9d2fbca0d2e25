/**
 * Stores each item of the long-term store as one document. Its key is the zone, the tenant, a hash of each namespace
 * label and a hash of the whole address, so a namespace is a key range and the names are encrypted with the value.
 */
import { invalid } from "../../errors.ts";
import type { EmbeddedFields, StoreItem } from "../../run/api/thread-search-and-store-api.ts";
import { checkName, zoned } from "../../run/ids.ts";
import type { Owned, Owner } from "../../run/owner.ts";
import { checkLength, isObject } from "../../run/request/field-validators.ts";
import { hashJson } from "../../run/request/metadata.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import type { DocumentKey } from "../../run/store/collections.ts";
import { readVersionedDocument } from "../../run/store/document-scans-and-updates.ts";
import { damagedDocument, itemPrefix, type StoredDocument } from "../../run/store/document-store-interface.ts";

const format = 1;
export const maxNamespaceDepth = 32;
/** A key has room for this many label hashes. Deeper labels, and hash collisions, are resolved by reading the item. */
const keyedLabels = 8;
const keyedPrivateLabels = 5;
const userHashDigits = 32;
const labelHashDigits = 12;
const addressHashDigits = 40;

/** The owner's fields name the last writer. `ownersOfItem` says whose data it is. */
export interface ItemRecord extends Owned {
  readonly item: StoreItem;
  /** Set once a read has restarted the TTL, which then no longer follows from the item's times. */
  readonly ttlMs?: number;
  /** The other writers since the item was created, oldest first. */
  readonly earlierWriters?: readonly Owner[];
  /** Set once there were too many writers to list. */
  readonly hasUnlistedWriters?: boolean;
  /** Set while a run is about to write the item. See `item-reservations.ts`. */
  readonly isReserved?: boolean;
  readonly residency?: ResidencyRule | undefined;
  /** The results of `encodeVector`, unless the saver indexes vectors. They are encrypted with the item. */
  readonly vectors?: readonly string[] | undefined;
  /**
   * What the application embeds, if it said so. False if a saver that indexes vectors was given none, and "default" for an item
   * that was created with `reembed` and has never been embedded.
   */
  readonly embedded?: EmbeddedFields | "default" | false | undefined;
}

/**
 * The tenant is "" for items that belong to none. A user's private items are outside the tenant's key range, so that
 * its searches do not find them.
 */
export function namespaceKeyPrefix(
  zone: string,
  tenant: string,
  namespace: readonly string[],
  user?: string,
): DocumentKey {
  const [owner, depth] = user
    ? [`${tenant}~${hashJson(user, userHashDigits)}`, keyedPrivateLabels]
    : [tenant, keyedLabels];
  const labels = namespace.slice(0, depth).map((label) => `${hashJson(label, labelHashDigits)}/`);
  return `${itemPrefix}${zoned(zone, `${owner}/${labels.join("")}`)}`;
}

/** Throws `InvalidArgument` for an invalid namespace or key. */
export function itemKey(
  zone: string,
  tenant: string,
  namespace: readonly string[],
  key: string,
  user?: string,
): DocumentKey {
  checkLabels("namespace", namespace);
  if (namespace.length === 0) throw invalid("namespace", "must have at least one label");
  if (typeof key !== "string" || key === "") throw invalid("key", "must be a non-empty string");
  checkLength("key", key);
  return `${namespaceKeyPrefix(zone, tenant, namespace, user)}${hashJson([namespace, key], addressHashDigits)}`;
}

export function checkLabels(field: string, labels: unknown): void {
  if (!Array.isArray(labels) || labels.length > maxNamespaceDepth) {
    throw invalid(field, `must be a list of at most ${maxNamespaceDepth} labels`);
  }
  for (const label of labels) {
    if (typeof label !== "string" || label === "") throw invalid(field, "must contain only non-empty strings");
    checkName(field, label);
  }
}

export function encodeItemRecord(record: ItemRecord): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ format, ...record }));
}

/** Throws `DataLoss` if the document is corrupt. */
export function decodeItemRecord(document: StoredDocument): ItemRecord {
  const fields = readVersionedDocument(document, format);
  if (!isObject(fields.item) || !Array.isArray(fields.item.namespace)) throw damagedDocument(document.key);
  return fields as unknown as ItemRecord;
}

export function isExpired({ item }: ItemRecord, nowMs: number): boolean {
  return item.expiresAtMs !== undefined && item.expiresAtMs <= nowMs;
}

/** Whether the record only reserves the address of a new item. */
export function isPlaceholder({ item }: ItemRecord): boolean {
  return item.namespace.length === 0;
}
