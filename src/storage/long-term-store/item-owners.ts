/** Decides whose memory an item is. Writers usually extend what they read, so an item may hold data from all of them. */

import { tenantPrefixOf } from "../../run/data-subject.ts";
import { withoutZone, zoned, zoneOf } from "../../run/ids.ts";
import { type Owned, type Owner, ownerOf } from "../../run/owner.ts";
import { documentName } from "../../run/store/collections.ts";
import { langgraphTenant } from "../../run/store/langgraph-thread-ids.ts";
import type { ItemRecord } from "./item-record.ts";

/** Fits beside the largest value in a document, and holds several hundred writers. */
const maxWriterBytes = 30_000;
const encoder = new TextEncoder();

/** Returns the fields of an item's record after `writer` has replaced it. */
export function addWriter(
  previous: ItemRecord | undefined,
  writer: Owned,
): Pick<ItemRecord, keyof Owner | "earlierWriters" | "hasUnlistedWriters"> {
  if (!previous) return ownerOf(writer);
  const last = ownerOf(nameOf(writer) ? writer : previous);
  const lastText = JSON.stringify(last);
  const earlierWriters = writersOf(previous).filter((other) => nameOf(other) && JSON.stringify(other) !== lastText);
  const isFull = encoder.encode(JSON.stringify(earlierWriters)).length > maxWriterBytes;
  if (isFull) earlierWriters.pop();
  return {
    ...last,
    ...(earlierWriters.length > 0 && { earlierWriters }),
    ...((isFull || previous.hasUnlistedWriters) && { hasUnlistedWriters: true }),
  };
}

/**
 * An item whose address names one of its writers, such as `["users", "mia"]`, is that person's, whoever else edited it. Any
 * other item belongs to all of its writers.
 */
export function ownersOfItem(key: string, record: ItemRecord): Owner[] {
  const { namespace, key: itemName } = record.item;
  const tenant = tenantPrefixOf(documentName(key));
  const writers = writersOf(record);
  const named = writers.filter(
    (writer) => nameOf(writer) !== tenant && [...namespace, itemName].includes(nameOf(writer)),
  );
  const cron = readCron(key, record);
  // Release 0.2 recorded a cron's user only in its value.
  const creator = cron?.user ? [{ tenant: cron.tenant, user: cron.user }] : [];
  return [...(named.length > 0 ? named : writers), ...creator];
}

/** Whether `next` belongs to someone whose erasure would leave `previous` as it is. */
export function gainsOwner(key: string, previous: ItemRecord | undefined, next: ItemRecord): boolean {
  const known = new Set(previous && ownersOfItem(key, previous).map((owner) => JSON.stringify(owner)));
  return ownersOfItem(key, next).some((owner) => nameOf(owner) && !known.has(JSON.stringify(owner)));
}

/** Returns the names of the people who have written an item. */
export function peopleWhoWrote(record: ItemRecord, tenant: string): string[] {
  return writersOf(record).flatMap(({ user, caller }) => user ?? (caller && caller !== tenant ? caller : []));
}

/** Whether only other users wrote a shared item, and none chose to share it. Before release 0.7, runs shared their memories by default. */
export function isOthersOldItem(record: ItemRecord, reader: string): boolean {
  const users = writersOf(record).filter(({ user }) => user);
  return users.length > 0 && users.every(({ user, memoryScope }) => user !== reader && memoryScope !== "tenant");
}

/** Returns the thread that an item is deleted with. Only the LangGraph API's record of a thread's cron has one. */
export function threadOfItem(key: string, record: ItemRecord): string | undefined {
  const { tenant, threadId } = readCron(key, record) ?? {};
  if (!threadId) return undefined;
  return zoned(zoneOf(documentName(key)), `${tenant && `${tenant}/`}${withoutZone(threadId)}`);
}

export function readCron(
  key: string,
  { item }: ItemRecord,
): { tenant: string; user: string | null; threadId: string | null } | undefined {
  const [collection, owner = ""] = item.namespace;
  if (collection !== "crons" || tenantPrefixOf(documentName(key)) !== langgraphTenant) return undefined;
  const text = (value: unknown) => (typeof value === "string" ? value : null);
  return {
    tenant: owner.slice("tenant:".length),
    user: text(item.value.user_id),
    threadId: text(item.value.thread_id),
  };
}

function writersOf(record: ItemRecord): Owner[] {
  return [...(record.earlierWriters ?? []), ownerOf(record)];
}

function nameOf({ user, caller = "" }: Owned): string {
  return user ?? caller;
}
