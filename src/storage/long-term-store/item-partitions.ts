/** Locates items: each tenant's shared items, and each user's private ones, are a partition of one zone's store. */

import { AgentmaticError } from "../../errors.ts";
import type { ItemRequest, ItemScope } from "../../run/api/thread-search-and-store-api.ts";
import { checkTenant } from "../../run/owner.ts";
import { checkContext } from "../../run/request/field-validators.ts";
import { cachedIdentity } from "../../run/store/cached-identity.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import { langgraphTenant } from "../../run/store/langgraph-thread-ids.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { decodeItemRecord, isPlaceholder, itemKey } from "./item-record.ts";

/** The shared items of one tenant, or the private items of one of its users, in one zone's store. */
export interface Partition extends Pick<ItemScope, "user" | "accepts" | "mayAccept" | "protectsShared"> {
  /** The user on whose behalf the shared items are read. */
  readonly reader?: string | undefined;
  readonly saver: Saver;
  readonly zone: string;
  readonly region: string;
  readonly tenant: string;
}

export type ItemAddress = Pick<ItemRequest, "namespace" | "key">;

export async function findPartition(
  store: Saver,
  { zone, tenant, user, accepts, mayAccept, protectsShared }: ItemScope,
): Promise<Partition> {
  checkContext({ user });
  if (tenant !== undefined && tenant !== langgraphTenant) checkTenant("tenant", tenant);
  const { zones } = store;
  const saver = zones ? zones.get(zone ?? "") : store;
  if (!saver) throw wrongZone([...zones!.keys()]);
  const location = await cachedIdentity(saver);
  if (zone !== undefined && zone !== location.zone) throw wrongZone([location.zone]);
  return {
    saver,
    zone: location.zone,
    region: location.region,
    tenant: tenant ?? "",
    user,
    accepts,
    mayAccept,
    protectsShared,
  };
}

/** Returns the partitions that a read covers, in order of precedence. */
export function readablePartitions(partition: Partition): Partition[] {
  return partition.user ? [partition, sharedPartition(partition)] : [partition];
}

export function sharedPartition(partition: Partition): Partition {
  return { ...partition, user: undefined, reader: partition.user };
}

export function keyOf({ zone, tenant, user }: Partition, { namespace, key }: ItemAddress): string {
  return itemKey(zone, tenant, namespace, key, user);
}

export function loadDocument(partition: Partition, address: ItemAddress): Promise<StoredDocument | undefined> {
  return partition.saver.getDocument(keyOf(partition, address));
}

export async function hasItem(partition: Partition, address: ItemAddress): Promise<boolean> {
  const document = await loadDocument(partition, address);
  return document !== undefined && !isPlaceholder(decodeItemRecord(document));
}

/** Private memories are among no other owner's, and the LangGraph API never searches its streamed messages. */
export function hasSummary({ tenant, user }: Partition, { namespace }: ItemAddress): boolean {
  return tenant === langgraphTenant ? namespace[0] !== "streamed-messages" : !user;
}

function wrongZone(known: readonly string[]): AgentmaticError {
  return new AgentmaticError(
    "ResidencyViolation",
    `zone: must be ${known.map((zone) => `"${zone}"`).join(" or ")} for this store`,
  );
}
